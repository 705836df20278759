/**
 * The web console in Chromium, against a real cluster. PICTURES=DIRECTORY writes screenshots.
 *
 * This file and the other `console-*` tests use each page. Exports, scripts, restores and reverts also run over HTTPS
 * with a client certificate, and with an S3 archive.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Page } from '../support/http/browser.ts';
import { choose, CONTROL, fits, HTTP, options, runSql, select, typeSql } from '../support/http/console.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { httpNode, PATIENT } from '../support/http/http.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

test('the console transfers leadership, shows a failover and explains why there is no leader', options, async t => {
  const cluster = await TestCluster.start(t, 3, HTTP);
  const page = await Page.open(t);
  const watched = await cluster.follower();
  await page.visit(`http://${watched.node.httpAddress}/`);
  await page.shows(/Accepting writes\s+The cluster can tolerate 1 node failure/);
  const leader = (): Promise<string> => page.evaluate('document.querySelector(".leader h2")?.textContent');
  const before = await cluster.leader();
  assert.equal(await leader(), before.address);
  await fits(page, 'healthy');

  const next = cluster.members.find(member => member !== watched && member !== before)!;
  await choose(page, 'Transfer leadership');
  await page.shows(/Open transactions are rolled back/);
  await page.evaluate(`document.querySelector('[value="${next.id}"]').click()`);
  await fits(page, 'question');
  await page.evaluate('document.querySelector("#confirm").focus()');
  await page.press('Enter');
  await page.shows(/Leadership transferred/);
  await page.shows(new RegExp(`${next.address}\\s+leader`));
  assert.equal((await cluster.leader()).address, next.address);

  await next.stop();
  await page.shows(new RegExp(`If one more node fails, writes stop[^]*${next.address}\\s+down`));
  const second = await cluster.leader();
  assert.equal(await leader(), second.address);
  await page.shows(new RegExp(`Events[^]*${second.address} became the leader`));
  await page.shows(/Least free disk\s+[\d.]+[KMGT]iB/);
  await fits(page, 'one-gone');
  await page.evaluate('location.hash = "#rates"');
  await page.shows(/Statements per second[^]*Disk\s[^]*B free[^]*became the leader/);
  await select(page, '#span', '15');
  await page.shows(/The last 15 minutes/);
  await page.resize({ width: 1280, height: 800 });
  const times = `[...document.querySelectorAll('.u-series:first-child .u-value')].map(cell => cell.textContent)`;
  await until(async () => {
    const middle =
      '(({ x, y, width }) => ({ x: x + width / 2, y: y + 20 }))(document.querySelector(".u-over").getBoundingClientRect())';
    await page.send('Input.dispatchMouseEvent', { type: 'mouseMoved', ...(await page.evaluate<object>(middle)) });
    const shown = await page.evaluate<string[]>(times);
    return shown.length >= 6 && new Set(shown).size === 1 && /^\d\d:\d\d:\d0$/.test(shown[0]!);
  }, 'all charts show the time under the pointer');
  await fits(page, 'rates');
  await page.evaluate('location.hash = "#members"');

  const third = cluster.running.find(member => member !== watched)!;
  await third.stop();
  await page.shows(/Not accepting writes\s+No leader can be elected until 1 more voter is up[^]*No leader/);
  await fits(page, 'no-leader');
  assert.deepEqual(page.complaints, []);
  await watched.stop();
  await page.shows(/This node is not responding/);
});

test('the console shows which client blocks writes, and can cancel it by keyboard', options, async t => {
  const cluster = await TestCluster.start(t, 1, { ...HTTP, ...PATIENT });
  const page = await Page.open(t);
  const db = await cluster.client('shop');
  await db.exec('CREATE TABLE "<b>" (a)');
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/`);
  await page.shows(/Accepting writes/);
  const slow = db.transaction(async tx => {
    await tx.exec('INSERT INTO "<b>" VALUES (1)');
    const other = db.exec('INSERT INTO "<b>" VALUES (2)');
    await page.shows(/1 write is blocked by another client\s+shop: The client at/);
    await choose(page, 'Show the blocking client');
    await page.shows(/1 blocked write[^]*shop: The client at [^]*holds the write lock/);
    await fits(page, 'lock');
    await choose(page, 'Terminate …');
    await page.shows(/its transaction will be rolled back/);
    await fits(page, 'lock-question');
    await page.press('Tab');
    await page.press('Enter');
    await other;
    await tx.exec('INSERT INTO "<b>" VALUES (3)');
  });
  await assert.rejects(slow, /an operator canceled it/);
  await page.shows(/No blocked writes/);
  const reading = db.query(
    'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT sum(n) AS "<b>" FROM s',
  );
  void reading.then(undefined, () => {});
  await page.shows(/SELECT sum\(n\) AS "<b>"/);
  assert.deepEqual(page.complaints, []);
  await db.close({ timeoutMs: 0 });
});

test('the console runs SQL, writes only when allowed, and never renders values as markup', options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const page = await Page.open(t);
  const db = await cluster.client('shop');
  const markup = '<img src=x onerror="document.title=1">';
  await db.exec(
    `CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, cents INT, picture BLOB); CREATE TABLE "${markup.replaceAll('"', '""')}" (a)`,
  );
  await db.query("INSERT INTO item (name, cents, picture) VALUES (?, 350, x'0102'), ('tea', NULL, NULL)", [markup]);
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#sql`);
  await page.shows(/item[^]*Read-only mode/);
  await choose(page, 'item');
  await page.shows(/name text[^]*cents int/);
  await page.press('Tab');
  await page.press('Enter');
  await page.shows(/2 rows in [^]*<img src=x onerror="document.title=1">\s+350\s+x'0102'[^]*NULL/);
  await fits(page, 'sql');

  const run = (text: string): Promise<void> => runSql(page, text);
  await run('DELETE FROM item');
  await page.shows(/This statement would modify the database/);
  await choose(page, 'Plan');
  await page.shows(/SCAN item|has no query plan/);
  await page.evaluate('document.querySelector("#changes").click()');
  await run('DELETE FROM item');
  await page.shows(/Delete every row\?\s+This DELETE in shop has no WHERE clause/);
  await fits(page, 'sql-question');
  await page.press('Escape');
  assert.deepEqual(await db.query('SELECT count(*) AS count FROM item'), [{ count: 2 }]);
  await run('DELETE FROM item');
  await choose(page, 'Delete all rows');
  await page.shows(/2 rows changed in/);
  const endless = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT';
  await run(`${endless} n FROM s`);
  await page.shows(/The first 1,000 rows in/);
  await run(`${endless} sum(n) FROM s`);
  await page.shows(/Running …/);
  await choose(page, 'Cancel');
  await page.shows(/Canceled/);
  assert.equal(await page.evaluate('document.querySelectorAll("main img").length'), 0);
  assert.deepEqual(page.complaints, []);
});

test(
  "the console shows the changes since a restore point and a table's past state, and restores rows",
  options,
  async t => {
    const cluster = await TestCluster.start(t, 1, { ...HTTP, archive: temporaryDirectory(t) });
    const page = await Page.open(t);
    const db = await cluster.client('shop');
    await db.exec("BEGIN; CREATE TABLE tea (name TEXT); INSERT INTO tea VALUES ('Assam'), ('Sencha'); COMMIT");
    await db.exec('DELETE FROM tea');
    await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#backup`);
    await page.shows(/The archive is up to date[^]*Download a database/);
    await choose(page, 'Recent changes');
    await page.shows(/Entry \d+ changed/);
    await choose(page, 'Compare with previous state');
    await page.shows(/tea 2 rows deleted/);
    await fits(page, 'backup');
    await choose(page, 'Query old version');
    await page.shows(/Statements read shop as it was just before/);
    await page.evaluate('document.querySelector("#run").click()');
    await page.shows(/2 rows in [^]*Assam\s+2\s+Sencha/);
    await page.evaluate(
      `const moment = document.querySelector('#moment'); moment.value = 'A day ago'; moment.dispatchEvent(new Event('change'))`,
    );
    await page.shows(/Statements read shop as it was at/);
    await page.evaluate('document.querySelector("#run").click()');
    await page.shows(/has no restore point at or before .*: the archive begins at/);
    await page.evaluate('location.hash = "#backup"');
    await choose(page, 'Recent changes');
    await choose(page, 'Compare with previous state');
    await choose(page, 'Restore …');
    await page.shows(/2 deleted rows will be restored/);
    await page.evaluate('document.querySelector("#confirm").focus()');
    await page.press('Enter');
    await page.shows(/Restored tea\./);
    assert.deepEqual(await db.query('SELECT count(*) AS count FROM tea'), [{ count: 2 }]);
    await page.shows(/No changes since just before/);

    await db.exec("UPDATE tea SET name = 'Mate' WHERE name = 'Assam'");
    const updated = Number((await db.token()).split(/[-_]/)[1]);
    await until(
      async () => (await cluster.members[0]!.node.status()).archive!.entry! >= updated,
      'the update is archived',
      60_000,
    );
    await choose(page, 'Recent changes');
    await choose(page, 'Compare with previous state');
    await choose(page, 'Restore all of shop');
    await page.shows(/All tables will be restored to their state just before [^]*tea 1 changed row will be reverted/);
    await page.press('Escape');
    // The field has the focus, and defaults to the current time.
    await page.evaluate(
      `const then = document.querySelector('#then'); then.value = 'other'; then.dispatchEvent(new Event('change'))`,
    );
    await page.press('Enter');
    await page.shows(/No changes since \d/);
    assert.deepEqual(page.complaints, []);
  },
);

test('the console previews an undo with its notes, and restores related tables together', options, async t => {
  const cluster = await TestCluster.start(t, 1, { ...HTTP, archive: temporaryDirectory(t) });
  const page = await Page.open(t);
  const db = await cluster.client('shop');
  await db.exec(`BEGIN; CREATE TABLE customer (id INTEGER PRIMARY KEY); CREATE VIEW ids AS SELECT id FROM customer;
    CREATE TABLE invoice (id INTEGER PRIMARY KEY, customer REFERENCES customer ON DELETE CASCADE);
    INSERT INTO customer VALUES (1); INSERT INTO invoice VALUES (7, 1); COMMIT`);
  await db.exec('BEGIN; DELETE FROM customer; DROP VIEW ids; COMMIT');
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#backup`);
  await choose(page, 'Recent changes');
  await choose(page, 'Compare with previous state');
  await page.shows(/customer 1 row deleted[^]*view ids was dropped/);
  await choose(page, 'Restore …');
  await page.shows(/view ids will be recreated[^]*invoice has lost 1 row that referred to customer/);
  await fits(page, 'undo');
  await page.evaluate('document.querySelector("[name=also]").click()');
  await page.shows(/invoice 1 deleted row will be restored/);
  await page.evaluate('document.querySelector("#confirm").click()');
  await page.shows(/Restored customer, invoice/);
  assert.deepEqual(await db.query('SELECT invoice.id FROM invoice JOIN ids'), [{ id: 7 }]);
  assert.deepEqual(page.complaints, []);
});

test('the console prompts for a token and can be operated by keyboard alone', options, async t => {
  const page = await Page.open(t);
  await page.visit(`http://${await httpNode(t, ['a-token-of-this-test'])}/`);
  await page.shows(/Sign in/);
  await page.type('wrong');
  await page.press('Enter');
  await page.shows(/Invalid token/);
  await fits(page, 'token');
  await page.evaluate('document.querySelector("#token").select()');
  await page.type('a-token-of-this-test');
  await page.press('Enter');
  await page.shows(/Accepting writes/);
});

test("the SQL editor highlights and completes, and never shows another statement's result", options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const page = await Page.open(t);
  const db = await cluster.client('shop');
  await db.exec(`CREATE TABLE customer (id INTEGER PRIMARY KEY, email TEXT, "e mail" TEXT); CREATE TABLE gone (a);
    CREATE VIEW broken AS SELECT a FROM gone; DROP TABLE gone; INSERT INTO customer VALUES (1, 'ada@example.com', NULL)`);
  await (await cluster.client('wiki')).exec('CREATE TABLE article (title)');
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#sql`);
  await page.shows(/customer[^]*Read-only mode/);
  const editor = 'document.querySelector("#sql").shadowRoot';
  const text = `${editor}.querySelector('.cm-content').innerText`;
  const selected = `${editor}.querySelector('.cm-tooltip:not(.cm-tooltip-autocomplete-disabled) [aria-selected]')`;
  const offers = (name: string): Promise<void> => {
    let askedMs = performance.now();
    return until(async () => {
      // On a slow machine, the parser can lag behind the completion that typing starts. Ctrl+Space asks again.
      if (performance.now() - askedMs > 2000) await page.press(' ', CONTROL).then(() => (askedMs = performance.now()));
      return (await page.evaluate(`${selected}?.firstChild.textContent`)) === name;
    }, `the editor offers ${name}`);
  };
  // CodeMirror ignores keys for a moment after the list has opened, but accepts a click at once.
  const accept = `${selected}.dispatchEvent(new MouseEvent('mousedown', { bubbles: true }))`;
  await typeSql(page, 'SELECT count(*), 42 FROM cust');
  await offers('customer');
  await page.evaluate(accept);
  await page.type(" WHERE id <> '' AND e");
  await offers('e mail');
  await fits(page, 'completion');
  await offers('e mail');
  await page.evaluate(accept);
  assert.match(await page.evaluate(text), /^SELECT count\(\*\), 42 FROM customer WHERE id <> '' AND "e mail"$/);
  const colors = `new Set([...${editor}.querySelectorAll('.cm-line span')].map(span => getComputedStyle(span).color)).size`;
  assert.ok((await page.evaluate<number>(colors)) >= 4, 'keywords, numbers, strings and names have their colors');
  await page.press('Tab');
  assert.equal(await page.evaluate('document.activeElement.id'), 'run', 'Tab leaves the editor');

  await runSql(page, "SELECT json_object('token', hex(randomblob(80))) AS payload, email FROM customer");
  await page.shows(/1 row in [^]*ada@example/);
  assert.equal(
    await page.evaluate('(td => td.scrollWidth - td.clientWidth)(document.querySelector("td:not(.position)"))'),
    0,
  );
  await fits(page, 'long-value');
  const isHidden = '!document.body.innerText.includes("ada@example")';
  await page.type(' WHERE 0');
  await page.becomes(isHidden, 'an edit hides the result');
  await choose(page, 'Show previous result');
  await page.shows(/Result of the previous statement in shop:\s+SELECT json_object.*customer\s[^]*ada@example/);
  await runSql(page, 'SELECT email FROM customer');
  await page.shows(/1 row in [^]*ada@example/);
  await select(page, '#database', 'wiki');
  await page.shows(/article/);
  assert.ok(await page.evaluate(isHidden), 'another database hides the result');
  assert.deepEqual(page.complaints, []);
});

test("the console shows the progress of a long write, and can cancel another client's long write", options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const page = await Page.open(t);
  const db = await cluster.client('shop');
  const numbers = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s)';
  await db.exec(`CREATE TABLE old AS ${numbers} SELECT randomblob(1000) AS data FROM s LIMIT 2000`);
  const rebuild = `CREATE TABLE new AS ${numbers} SELECT count(*) FROM s WHERE n > (SELECT sum(length(hex(data))) FROM old)`;
  const progress = /CREATE TABLE\s+2\.\dMiB read/;
  const rejected = assert.rejects(db.exec(rebuild), /an operator canceled it/);
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/`);
  await page.shows(progress);
  await fits(page, 'progress');
  await choose(page, 'Terminate …');
  await page.shows(/leaves no changes/);
  await page.evaluate('document.querySelector("#confirm").click()');
  await rejected;

  await page.evaluate('location.hash = "#sql"');
  await page.shows(/Allow changes/);
  await page.evaluate('document.querySelector("#changes").click()');
  await runSql(page, rebuild);
  await page.shows(progress);
  await choose(page, 'Cancel');
  await page.shows(/Canceled/);
  await db.exec('CREATE TABLE new (a)');
  assert.deepEqual(page.complaints, []);
});
