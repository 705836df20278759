/** In the console's SQL page, a result is complete or says that it is not, and a statement does what it appears to do. */

import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { TestCluster } from '../support/cluster/cluster.ts';
import { Page } from '../support/http/browser.ts';
import {
  allowChanges,
  choose,
  CONTROL,
  fits,
  HTTP,
  options,
  runSql,
  select,
  typeSql,
} from '../support/http/console.ts';
import { consoleTest } from '../support/http/console-scene.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const numbers = (count: number): string =>
  `WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT ${count})`;

/** Returns the download directory, and a function that saves the current result and resolves with the file's text. */
async function downloads(t: TestContext, page: Page): Promise<{ directory: string; save(): Promise<string> }> {
  const directory = temporaryDirectory(t);
  await page.send('Browser.setDownloadBehavior', { behavior: 'allow', downloadPath: directory }, true);
  const file = path.join(directory, 'rows.csv');
  const save = async (): Promise<string> => {
    await choose(page, 'Save as CSV');
    await until(() => existsSync(file), 'the file is saved', 120_000);
    const text = readFileSync(file, 'utf8');
    rmSync(file);
    return text;
  };
  return { directory, save };
}

consoleTest('Save as CSV exports the whole result of a read', async ({ page, write, visit }, t) => {
  await write(`CREATE TABLE orders AS ${numbers(1500)} SELECT n AS id FROM s`);
  const { save } = await downloads(t, page);
  await visit('#sql');
  await page.shows(/orders[^]*Read-only mode/);
  await runSql(page, 'SELECT id FROM orders LIMIT 1000');
  await page.shows(/\n1,000 rows in/);
  await runSql(page, 'SELECT id FROM orders');
  await page.shows(/The first 1,000 [^]*This result has more rows/);
  const all = `id\n${Array.from({ length: 1500 }, (_, i) => `${i + 1}\n`).join('')}`;
  assert.equal(await save(), all);
  await page.shows(/Saved 1,500 rows as CSV/);

  const values = `SELECT NULL a, '' b, x'' c, x'00ff' d, 1.0 e, 9e999 f, 'a;-1' g, '=1+1' h, 9223372036854775807 i`;
  const shown = /NULL\s+x''\s+x'00ff'\s+1\.0\s+Inf\s+a;-1\s+=1\+1\s+9223372036854775807/;
  const csv = `a,b,c,d,e,f,g,h,i\n,"",x'',x'00ff',1.0,Inf,a;-1,'=1+1,9223372036854775807\n`;
  await runSql(page, values);
  await page.shows(shown);
  assert.equal(await save(), csv);

  await write('DELETE FROM orders');
  await page.evaluate('location.hash = "#history"');
  await choose(page, '1,500 deleted');
  await choose(page, 'Query earlier data');
  await page.shows(/as it was just before/);
  for (const script of ['BEGIN', 'SELECT 1; SELECT 2']) {
    await typeSql(page, script);
    await page.shows(/Statements read shop as it was/);
    await choose(page, 'Run');
    await page.shows(/A historical query is one read/);
  }
  await runSql(page, 'SELECT id FROM orders');
  await page.shows(/The first 1,000 rows in .*, as it was/);
  assert.equal(await save(), all);
  await runSql(page, values);
  await page.shows(shown);
  assert.equal(await save(), csv);
  assert.deepEqual(page.complaints, []);
});

test('a million rows are exported without freezing the page, and a failed export saves no file', options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const page = await Page.open(t);
  await (await cluster.client('shop')).exec('CREATE TABLE t (a)');
  const { directory, save } = await downloads(t, page);
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#sql`);
  await page.shows(/Read-only mode/);
  await runSql(page, `${numbers(300_000)} SELECT iif(n < 300000, n, abs(-9223372036854775807 - n / n)) FROM s`);
  await choose(page, 'Save as CSV');
  await page.shows(/No file was saved\. Integer overflow/);
  assert.deepEqual(readdirSync(directory), []);

  await runSql(page, `${numbers(1_000_000)} SELECT n, 'row ' || n AS name FROM s`);
  await page.shows(/The first 1,000 rows in/);
  await page.evaluate(`window.longest = 0; new PerformanceObserver(list => {
    for (const { duration } of list.getEntries()) longest = Math.max(longest, duration);
  }).observe({ type: 'longtask' })`);
  const lines = (await save()).split('\n');
  assert.deepEqual([lines.length, lines.at(-2)], [1_000_002, '1000000,row 1000000']);
  assert.ok((await page.evaluate<number>('longest')) < 2000);
  assert.deepEqual(page.complaints, []);
});

consoleTest('every value can be opened and copied whole', async ({ page, write, visit }) => {
  const long = `${'x'.repeat(999)}😀${'y'.repeat(5000)}\r\nend`;
  await write(`BEGIN; CREATE TABLE t (long, nul, data, v); CREATE VIEW w AS SELECT * FROM t;
    INSERT INTO t VALUES ('${long}', 'a' || char(0) || 'b', zeroblob(100), 9223372036854775807); COMMIT`);
  await visit('#tables');
  await page.shows(/x😀 …|x …/);
  const copied = async (column: string): Promise<string> => {
    await page.becomes('document.querySelector(".record") !== null', 'the row is open');
    await page.evaluate(`addEventListener('copy', event => window.copied = event.clipboardData.getData('text/plain'));
      document.querySelector('[aria-label="Copy ${column}"]').focus()`);
    await page.press('Enter');
    await page.shows(new RegExp(`Copied ${column}`));
    return page.evaluate('copied');
  };
  const checkRow = async (button: string): Promise<void> => {
    await page.shows(/a\^@b\s+BLOB of 100 bytes/);
    await page.evaluate(`document.querySelector('${button}').click()`);
    assert.equal(await copied('long'), long);
    assert.equal(await copied('nul'), 'a\0b');
    assert.equal(await copied('data'), `x'${'00'.repeat(100)}'`);
    await page.press('Escape');
  };
  await checkRow('td.position button');
  await page.evaluate(`location.hash = '#tables?database=shop&table=w&filter=["v","=","9223372036854775807"]'`);
  await page.shows(/v = 9223372036854775807[^]*BLOB/);
  await checkRow('td.position button');
  await page.evaluate('location.hash = "#history"');
  await choose(page, '1 inserted');
  await checkRow('.side button');
  await page.evaluate('location.hash = "#sql"');
  await page.shows(/Read-only mode/);
  await runSql(page, 'SELECT * FROM t');
  await checkRow('td.position button');
  assert.deepEqual(page.complaints, []);
});

consoleTest('a script runs as one transaction, and a lone BEGIN is refused', async ({ page, cluster, db, visit }) => {
  await db.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY); INSERT INTO parent VALUES (1), (2);
    CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE); INSERT INTO child VALUES (1), (2)`);
  await (await cluster.client('wiki')).exec('CREATE TABLE article (title)');
  const counts = (): Promise<unknown[]> =>
    db.query('SELECT (SELECT count(*) FROM parent) AS parents, (SELECT count(*) FROM child) AS children');
  await visit('#sql');
  await allowChanges(page);
  await runSql(page, 'BEGIN');
  await page.shows(/BEGIN would have no effect/);
  await runSql(page, 'DELETE FROM parent WHERE id = 1; SELECT * FROM missing');
  await page.shows(/No such table: missing.*nothing was changed/);
  await runSql(page, 'BEGIN; DELETE FROM parent WHERE id = 1; SELECT count(*) AS remaining FROM parent; ROLLBACK');
  await page.shows(/4 statements, 1 row changed and rolled back[^]*remaining\s+1\s+1/);
  await runSql(page, 'SELECT 1; DELETE FROM child');
  await page.shows(/Delete every row\?/);
  await page.press('Escape');
  assert.deepEqual(await counts(), [{ parents: 2, children: 2 }]);
  await runSql(page, 'PRAGMA foreign_keys = OFF; DELETE FROM parent WHERE id = 1; SELECT 7 AS a; SELECT 8 AS b');
  await page.shows(/4 statements, 1 row changed[^]*a\s+1\s+7[^]*b\s+1\s+8/);
  assert.deepEqual(await counts(), [{ parents: 1, children: 2 }]);
  await fits(page, 'script');

  await runSql(page, 'INSERT INTO child VALUES (2) RETURNING parent');
  await page.shows(/1 row in/);
  assert.equal(await page.evaluate('document.querySelector("#save")'), null, 'an export would repeat the write');
  await select(page, '#database', 'wiki');
  await page.shows(/article/);
  assert.equal(await page.evaluate('document.querySelector("#changes").checked'), false);
  assert.deepEqual(page.complaints, []);
});

consoleTest('one click is one write, and a lost response is an unknown outcome', async ({ page, db, visit }) => {
  await db.exec('CREATE TABLE t (a)');
  const rows = (): Promise<unknown[]> => db.query('SELECT a FROM t');
  await visit('#sql');
  await allowChanges(page);
  await typeSql(page, 'INSERT INTO t VALUES (1)');
  await page.resize({ width: 1280, height: 800 });
  const position = await page.evaluate<object>(
    '(({ x, y }) => ({ x: x + 10, y: y + 10 }))(document.querySelector("#run").getBoundingClientRect())',
  );
  for (const clickCount of [1, 2]) {
    for (const type of ['mousePressed', 'mouseReleased'])
      await page.send('Input.dispatchMouseEvent', { type, button: 'left', clickCount, ...position });
    await page.shows(/1 row changed/);
  }
  await runSql(page, 'INSERT INTO t VALUES (2)');
  await until(async () => (await rows()).length >= 2, 'the second row is inserted');
  await page.shows(/1 row changed/);
  const heldKey = { type: 'keyDown', key: 'Enter', windowsVirtualKeyCode: 13, modifiers: CONTROL, autoRepeat: true };
  await page.send('Input.dispatchKeyEvent', heldKey);
  await page.shows(/1 row changed/);

  await page.evaluate(`{ const original = fetch; fetch = async (path, init) => {
    const response = await original(path, init);
    return path.endsWith('/rows') ? response.text().then(() => new Response('')) : response;
  } }`);
  await runSql(page, 'INSERT INTO t VALUES (3)');
  await page.shows(/The response was lost\. The write may have been committed/);
  await typeSql(page, 'SELECT 1');
  await page.shows(/Previous statement: The response was lost/);
  assert.deepEqual(await rows(), [{ a: 1 }, { a: 2 }, { a: 3 }]);
});

test('large scripts do not fill the storage that the statement history needs', options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const page = await Page.open(t);
  await (await cluster.client('shop')).exec('CREATE TABLE t (a)');
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#sql`);
  await page.shows(/Read-only mode/);
  for (let i = 0; i < 7; i++) {
    await page.evaluate(`location.hash = '#sql?sql=SELECT/*' + 'x'.repeat(900_000) + '*/${i}+AS+run${i}'`);
    await page.shows(/Read-only mode/);
    await choose(page, 'Run');
    await page.shows(new RegExp(`1 row in[^]*run${i}`));
  }
  assert.deepEqual(page.complaints, []);
});
