/** The shell reports a file that it cannot read or write, and what has run before. */

import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, test, type TestContext } from 'node:test';
import { run, type Finished } from '../support/child.ts';
import { serve } from '../support/cluster/serve.ts';
import { MAIN } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const file = path.join(temporaryDirectory({ after }), 'script.sql');
const node = serve({ after }, { directory: temporaryDirectory({ after }) });
node.catch(() => {});
const options = { skip: !existsSync('/dev/full') && 'requires /dev/full' };

/** Runs a command line in which `sql` is the shell, on a database of this test. */
async function shell(t: TestContext, command: string): Promise<Finished> {
  const definition = `sql() { "$0" "${MAIN}" sql -s ${(await node).address} "${t.name.slice(0, 20)}" "$@"; }`;
  return run(t, 'sh', ['-c', `${definition}; ${command}`, process.execPath]);
}

test('an undecodable file runs no statement, and a pipe runs those before the line in its error', options, async t => {
  const lines = Array.from(
    { length: 3000 },
    (_, i) => `INSERT INTO stock VALUES ('${i === 2900 ? 'café' : 'a long name'}');\n`,
  );
  writeFileSync(file, lines.join(''), 'latin1');
  await shell(t, 'sql "CREATE TABLE stock (item)"');
  for (const [command, outcome, count] of [
    [`sql ".read ${file}"`, 'binary file\n', 0],
    [`sql < ${file}`, 'binary file\n', 0],
    [`cat ${file} | sql`, 'binary file; the statements up to line 2900 have run\n', 2900],
    [`sql --encoding windows-1252 < ${file}`, undefined, 5900],
  ] as const) {
    const { stdout, stderr } = await shell(t, `${command}; echo $?; sql "SELECT count(*) FROM stock"`);
    assert.equal(stdout, `${outcome === undefined ? 0 : 1}\n${count}\n`, stderr);
    if (outcome !== undefined) assert.match(stderr, new RegExp(`line 2901 has invalid bytes.*${outcome}`));
  }
});

test('lines of a script can end with CR, which is data in other scripts', options, async t => {
  for (const [script, output] of [
    ['-- One\rSELECT 1;\r.print two\r', '1\ntwo\n'],
    ['-- One\rSELECT 1;\r\n\n', '1\n'],
    ["SELECT hex('\r');\nSELECT 2;\n", '0D\n2\n'],
  ]) {
    writeFileSync(file, script!);
    assert.equal((await shell(t, `sql ".read ${file}"; cat ${file} | sql`)).stdout, output! + output!);
  }
});

test('a failed write of results is an error that stops the script', options, async t => {
  for (const script of ['.once /dev/full\nSELECT 1;', '.output /dev/full\nSELECT 1;', '.output /dev/full\n.dump']) {
    writeFileSync(file, `CREATE TABLE IF NOT EXISTS t (a);\n${script}\nDROP TABLE t;\n`);
    const { stdout, stderr } = await shell(t, `sql < ${file}; echo $?; sql .tables`);
    assert.equal(stdout, '1\nt\n');
    assert.match(stderr, /^Error in the input, line 3: cannot write \/dev\/full: no space left[^\n]*\n$/);
  }
  assert.match((await shell(t, 'sql "SELECT 1" > /dev/full')).stderr, /cannot write the output: no space left/);
});

test('a script that continues after a rollback does not report its later commits as rolled back', options, async t => {
  const setUp = 'CREATE TABLE t (n INT UNIQUE ON CONFLICT ROLLBACK);\n.bail off\nBEGIN;\nINSERT INTO t VALUES (1);\n';
  for (const conflict of ['INSERT INTO t VALUES (1);', `.import ${file}.csv t`]) {
    writeFileSync(`${file}.csv`, '1\n');
    writeFileSync(file, `${setUp}SELECT 0;\n${conflict}\nSELECT 0;\nINSERT INTO t VALUES (7);\n`);
    const { stdout, stderr } = await shell(t, `sql < ${file}; echo $?; sql "SELECT n FROM t; DROP TABLE t"`);
    assert.equal(stdout, '0\n0\n1\n7\n');
    assert.match(stderr, /open transaction was rolled back/);
    assert.doesNotMatch(stderr, /left a transaction open/);
  }
});

test('the error about invalid bytes in a pipe says that an open transaction is not committed', options, async t => {
  writeFileSync(file, "BEGIN;\nCREATE TABLE t (a);\nSELECT 'café';\nCOMMIT;\n", 'latin1');
  const { stdout, stderr } = await shell(t, `cat ${file} | sql; sql .tables`);
  assert.equal(stdout, '');
  assert.match(stderr, /up to line 2 have run, but the open transaction was not committed\n/);
});
