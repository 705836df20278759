/** Our shell against a C node: the transcript of test/cli, and an interactive session in a terminal that `script` provides. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { before, test } from 'node:test';
import { Child } from '../support/child.ts';
import { until } from '../support/wait.ts';
import { MAIN } from '../support/paths.ts';
import { CNode, FOUNDER_ID, needPrograms } from '../support/cluster/peers.ts';
import { freePort } from '../support/ports.ts';
import { serve } from '../support/cluster/serve.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { SqlDesk } from '../support/cli/sql-desk.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { playTranscript } from '../support/cli/transcript.ts';

before(() => needPrograms('dqlite-demo', 'sqlite3', 'script'));

test('the SQL shell produces the same output against C dqlite and dqlite-node', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  await serve(t, { directory: temporaryDirectory(t), id: FOUNDER_ID, address });
  const other = `127.0.0.1:${await freePort()}`;
  await CNode.start(t, temporaryDirectory(t), other);
  const ours = new SqlDesk(t, address);
  const theirs = new SqlDesk(t, other);
  await playTranscript('test/cli/sql.txt', async (input, comments) => {
    const said = await ours.play(input);
    if (comments.some(comment => comment.startsWith('# not on C'))) return said;
    const expected = await theirs.play(input);
    if (comments.some(comment => comment.startsWith('# C differs'))) assert.notEqual(said, expected);
    else assert.equal(said, expected, `${input.join('\n')}\n(ours is the actual, the C node's the expected output)`);
    return said;
  });
});

/** The shell in a terminal. Its output includes control sequences. */
class Terminal {
  readonly #child: Child;
  #seen = 0;

  constructor(scope: Scope, address: string, history: string, name = 'sql', rest = '') {
    const command = [process.execPath, MAIN, name, '-s', address, 'x.db', rest].join(' ');
    this.#child = new Child(scope, 'script', ['-qefc', command, '/dev/null'], {
      env: { ...process.env, TERM: 'xterm', DQLITE_NODE_HISTORY: history },
    });
  }

  type(keys: string): void {
    this.#child.process.stdin.write(keys);
  }

  /** Waits for a string in the output that follows the previous match. */
  async sees(text: string): Promise<void> {
    await until(
      () => this.#child.stdout.includes(text, this.#seen),
      `"${text}" at the terminal, in ${JSON.stringify(this.#child.stdout.slice(this.#seen))}`,
    );
    this.#seen = this.#child.stdout.indexOf(text, this.#seen) + text.length;
  }

  async ends(code = 0): Promise<void> {
    assert.deepEqual(await this.#child.end(10_000), { code, signal: null });
  }
}

test('the interactive shell supports prompts, multi-line statements, history, Ctrl-C and Ctrl-D', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const directory = temporaryDirectory(t);
  const node = await serve(t, { directory, id: FOUNDER_ID, address });
  const history = path.join(temporaryDirectory(t), 'history');
  const first = new Terminal(t, address, history);
  await first.sees('enter .help for a list of commands');
  await first.sees('dqlite> ');
  first.type("SELECT 'one',\r");
  await first.sees('...> ');
  first.type("'two' AS b;\r");
  await first.sees('│ one');
  await first.sees('dqlite> ');
  // Ctrl-C cancels a running statement, and leaves the connection's state unchanged.
  first.type('BEGIN; CREATE TABLE t (a);\r');
  await first.sees('dqlite*> ');
  first.type('ROLLBACK; CREATE TABLE t (a);\r');
  await first.sees('dqlite> ');
  first.type('WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n;\r');
  await first.sees('│ 1000 │');
  first.type('\x03');
  await first.sees('Interrupted');
  await first.sees('dqlite> ');
  first.type('INSERT INTO t VALUES (1), (2);\r');
  await first.sees('(2 rows changed)');
  await first.sees('dqlite> ');
  // At the prompt, Ctrl-C discards the input.
  first.type('SELECT nonsense\r');
  await first.sees('...> ');
  first.type('more nonsense\x03');
  await first.sees('^C');
  await first.sees('dqlite> ');
  first.type('SELECT a FROM t WHERE a > 2;\r');
  await first.sees('(no rows)');
  await first.sees('dqlite> ');
  // An error shows its position and does not end the session. Color escape sequences are displayed, not interpreted.
  first.type("SELEC 1; SELECT char(27) || '[31m';\r");
  await first.sees('^^^^^');
  first.type("SELECT char(27) || '[31m' AS c;\r");
  await first.sees('│ ^[[31m │');
  // The server restarts. The transaction is lost, and the shell continues with a new connection.
  first.type('BEGIN; SELECT count(*) AS before FROM t;\r');
  await first.sees('dqlite*> ');
  await node.kill();
  await serve(t, { directory, id: FOUNDER_ID, address });
  first.type("SELECT 'lost';\r");
  await first.sees('The open transaction was rolled back.');
  await first.sees('dqlite> ');
  first.type("SELECT count(*) || ' rows' FROM t;\r");
  await first.sees(`(reconnected to ${address})`);
  await first.sees('2 rows');
  await first.sees('dqlite> ');
  first.type('\x04');
  await first.ends();

  assert.match(readFileSync(history, 'utf8'), /^SELECT 'one',\n'two' AS b;\nBEGIN; /);
  const second = new Terminal(t, address, history);
  await second.sees('dqlite> ');
  second.type('\x1b[A');
  await second.sees("SELECT count(*) || ' rows' FROM t;");
  second.type('\r');
  await second.sees('2 rows');
  await second.sees('dqlite> ');
  second.type('.quit\r');
  await second.ends();
});

test('on a terminal, SQL passed as an argument reports changed rows, and prompts accept y', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  await serve(t, { directory: temporaryDirectory(t), id: FOUNDER_ID, address });
  const history = path.join(temporaryDirectory(t), 'history');
  const sql = '"CREATE TABLE t (a); INSERT INTO t VALUES (1), (2); INSERT INTO t VALUES (3)"';
  const writing = new Terminal(t, address, history, 'sql', sql);
  await writing.sees('(2 rows changed)');
  await writing.sees('(1 row changed)');
  await writing.ends();
  for (const keys of ['\r', 'yep\r', '\x04', '\x03', 'y\r']) {
    const deleting = new Terminal(t, address, history, 'delete');
    await deleting.sees('Continue? [y/N]');
    deleting.type(keys);
    await deleting.sees(keys === 'y\r' ? 'Deleted x.db.' : 'Nothing was changed.');
    await deleting.ends(keys === 'y\r' ? 0 : 1);
  }
});

test('the delete command fails on a C dqlite node that ignores PRAGMA delete_database', async t => {
  const { dqliteNode } = new CommandLine(t);
  const address = `127.0.0.1:${await freePort()}`;
  await CNode.start(t, temporaryDirectory(t), address);
  await dqliteNode('sql', '-s', address, 'x.db', 'CREATE TABLE t (a)');
  const { code, stdout, stderr } = await dqliteNode('delete', '-s', address, 'x.db', '--yes');
  assert.deepEqual([code, stdout], [1, '']);
  assert.match(stderr, /x\.db was not deleted: the leader does not support deleting databases/);
});
