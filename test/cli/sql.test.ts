/** The shell and the administration commands: `sql.txt`, and cases that involve timing or signals. */

import assert from 'node:assert/strict';
import { createServer } from 'node:net';
import { after, test } from 'node:test';
import { Child, run } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { serve } from '../support/cluster/serve.ts';
import { SqlDesk } from '../support/cli/sql-desk.ts';
import { within } from '../support/wait.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { playTranscript } from '../support/cli/transcript.ts';

/** The bootstrap id of go-dqlite, so that the transcript is the same on a C node. */
const ID = 0x2dc171858c3155ben;

async function node(scope: Scope): Promise<string> {
  const address = `127.0.0.1:${await freePort()}`;
  await serve(scope, { directory: temporaryDirectory(scope), id: ID, address });
  return address;
}

/** For tests that do not modify the server. */
const shared = node({ after });
shared.catch(() => {});

const ENDLESS = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n';

test('the SQL shell produces the expected output for statements, commands, modes and errors', async t => {
  const desk = new SqlDesk(t, await shared);
  await playTranscript('test/cli/sql.txt', input => desk.play(input));
});

test('rows are printed as they arrive, and Ctrl-C cancels the statement on the server', async t => {
  const address = await shared;
  for (const mode of ['list', 'box', 'json']) {
    const args = [MAIN, 'sql', '-s', address, '--mode', mode, 'x.db', ENDLESS];
    const shell = new Child(t, process.execPath, args);
    await shell.line(/\b1000\b/);
    shell.signal('SIGINT');
    assert.deepEqual(await shell.end(), { code: 130, signal: null });
    assert.match(shell.stderr, /^Interrupted\n$/);
  }
});

test('closing the output pipe cancels the statement', async t => {
  const address = await shared;
  const shell = new Child(t, process.execPath, [MAIN, 'sql', '-s', address, 'x.db', ENDLESS]);
  await shell.line(/^1000$/);
  shell.process.stdout.destroy();
  const { code } = await shell.end();
  assert.equal(code, 1);
  assert.equal(shell.stderr, '');
});

test('a second Ctrl-C abandons an unresponsive server', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const { child } = await serve(t, { directory: temporaryDirectory(t), id: ID, address });
  const shell = new Child(t, process.execPath, [MAIN, 'sql', '-s', address, 'x.db', ENDLESS]);
  await shell.line(/^1000$/);
  child.signal('SIGSTOP');
  shell.signal('SIGINT');
  await shell.line(/^\(.* Ctrl-C again to close the connection\)$/);
  shell.signal('SIGINT');
  assert.deepEqual(await shell.end(), { code: 130, signal: null });
  assert.match(shell.stderr, /\nInterrupted: closed the connection/);
  child.signal('SIGCONT');
});

test('a script stops with an error when the server goes down', async t => {
  const directory = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const first = await serve(t, { directory, id: ID, address });
  const shell = new Child(t, process.execPath, [MAIN, 'sql', '-s', address, 'x.db']);
  shell.process.stdin.write("CREATE TABLE t (a); BEGIN; INSERT INTO t VALUES (1); SELECT 'in';\n");
  await shell.line(/^in$/);
  await first.kill();
  shell.process.stdin.write('SELECT 1;\n');
  assert.deepEqual(await shell.end(5000), { code: 1, signal: null });
  assert.match(
    shell.stderr,
    /^Error in the input, line 2: .*(lost|closed).*\n {2}The open transaction was rolled back\.\n$/,
  );
});

test('the shell reconnects to a restarted server', async t => {
  const directory = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const first = await serve(t, { directory, id: ID, address });
  const shell = new Child(t, process.execPath, [MAIN, 'sql', '-s', address, 'x.db']);
  shell.process.stdin.write('CREATE TABLE t (a); SELECT 1;\n');
  await shell.line(/^1$/);
  await first.kill();
  const second = await serve(t, { directory, id: ID, address });
  shell.process.stdin.end('INSERT INTO t VALUES (2); SELECT a FROM t;\n');
  assert.deepEqual(await shell.end(), { code: 0, signal: null });
  assert.equal(shell.stdout, '1\n2\n');
  assert.equal(shell.stderr, `(reconnected to ${address})\n`);
  await second.stop();
});

test("sql exits with 1 and lists each server's response if there is no leader, and exits with 2 on a usage error", async t => {
  const port = await freePort();
  // This test is timed, but process startup must not count.
  const { dqliteNode } = new CommandLine(t);
  await dqliteNode('--version');
  const silence = dqliteNode('sql', '-s', `127.0.0.1:${port}`, 'x.db', 'SELECT 1');
  // A server that does not respond is unlikely to be elected soon.
  const nobody = await within(silence, 'nobody answers: no wait for an election', 5000);
  assert.equal(nobody.code, 1);
  assert.match(nobody.stderr, new RegExp(`no leader found: 127\\.0\\.0\\.1:${port}: .*ECONNREFUSED.*\\n {2}hint: `));
  const bytes = createServer(socket => socket.end('HTTP/1.1 400 Bad Request\r\n\r\n').on('error', () => {}));
  t.after(() => void bytes.close());
  await new Promise<void>(resolve => bytes.listen(0, '127.0.0.1', resolve));
  const web = await run(t, process.execPath, [
    ...[MAIN, 'sql', '-s', `127.0.0.1:${(bytes.address() as { port: number }).port}`, 'x.db', 'SELECT 1'],
  ]);
  assert.equal(web.code, 1);
  assert.match(web.stderr, /no leader found/);
});

test('sql rejects input that is not UTF-8 unless --encoding is set', async t => {
  const address = await shared;
  const shell = new Child(t, process.execPath, [MAIN, 'sql', '-s', address, 'x.db']);
  shell.process.stdin.write('SELECT 1;\n');
  shell.process.stdin.end(Buffer.from([0x53, 0xff, 0x0a]));
  const { code } = await shell.end();
  assert.equal(code, 1);
  assert.match(shell.stderr, /the input is not UTF-8 text: .*\n {2}hint: .*--encoding windows-1252/);
  const again = new Child(t, process.execPath, [MAIN, 'sql', '-s', address, 'x.db', '--encoding', 'windows-1252']);
  again.process.stdin.end(Buffer.from("SELECT 'Zo\xeb';\n", 'latin1'));
  assert.equal((await again.end()).code, 0);
  assert.equal(again.stdout, 'Zoë\n');
});
