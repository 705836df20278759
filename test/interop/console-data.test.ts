/** The console's table browser and history in Chromium. PICTURES=DIRECTORY writes screenshots. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from '../support/cluster/cluster.ts';
import { Page } from '../support/http/browser.ts';
import { choose, fits, HTTP, options, select } from '../support/http/console.ts';
import { consoleTest } from '../support/http/console-scene.ts';

const SHOP = `BEGIN;
  CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT NOT NULL, cents INT, stock INT, details TEXT, picture BLOB);
  CREATE TABLE tag (name TEXT PRIMARY KEY, uses INT) WITHOUT ROWID;
  CREATE VIEW low_stock AS SELECT name, stock FROM item WHERE stock < 2;
  WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 120)
  INSERT INTO item SELECT n, json_extract('["Assam","Sencha","Oolong"]', '$[' || (n % 3) || ']') || ' No. ' || n, 300 + n * 5,
    n % 40, json_object('sku', hex(printf('%020d', n))), iif(n % 4, NULL, zeroblob(2048)) FROM s;
  INSERT INTO tag VALUES ('green', 40), ('<b>black</b>', 80);
  COMMIT`;

test('the table browser sorts, filters and paginates, and refreshes at a limited rate', options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const page = await Page.open(t);
  const db = await cluster.client('shop');
  await db.exec(SHOP);
  // The helper table dqlite_message sorts before item, but must not be the one that opens.
  await db.notify('opened', true);
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#tables`);
  await page.shows(/Live[^]*Rows 1–50[^]*Sencha No\. 1\s[^]*BLOB of 2,048 bytes/);
  await choose(page, 'Next');
  await page.shows(/Rows 51–100[^]*No\. 51\s/);
  await page.send('Page.reload');
  await page.shows(/Live[^]*Rows 51–100[^]*No\. 51\s/);
  await choose(page, 'cents');
  await page.press('Enter');
  await page.shows(/Rows 1–50[^]*No\. 120\s[^]*No\. 119\s/);
  await select(page, '#filter-column', 'name');
  await select(page, '#filter-operator', 'contains');
  await page.evaluate('document.querySelector("#filter-value").focus()');
  await page.type('oolong');
  await page.press('Enter');
  await page.shows(/Rows 1–40[^]*name contains oolong[^]*No\. 119\s[^]*No\. 116\s/);
  await db.exec('UPDATE item SET stock = 7777 WHERE id = 116');
  await page.shows(/No\. 116\s+880\s+7777/);
  await fits(page, 'tables');
  await page.evaluate('document.querySelector("td.position button").focus()');
  await page.press('Enter');
  await page.shows(/Row 1 of item[^]*Oolong No\. 119/);
  await fits(page, 'tables-row');
  await page.press('Escape');

  const startMs = await page.evaluate<number>('performance.clearResourceTimings(), performance.now()');
  for (let stock = 1; stock <= 300; stock++) await db.query('UPDATE item SET stock = ? WHERE id = 116', [stock]);
  await page.shows(/No\. 116\s+880\s+300/);
  const requests = await page.evaluate<number>('performance.getEntriesByType("resource").length');
  const seconds = ((await page.evaluate<number>('performance.now()')) - startMs) / 1000;
  assert.ok(requests <= 5 * (seconds + 2), `${requests} requests in ${seconds} s`);

  await db.exec("ALTER TABLE item ADD COLUMN origin TEXT DEFAULT 'Taiwan'");
  await page.shows(/origin[^]*Taiwan/);
  await choose(page, 'low_stock');
  await page.shows(/Live[^]*Rows 1–6/);
  await db.exec('DELETE FROM item WHERE stock = 0');
  await page.shows(/Rows 1–3/);
  await choose(page, 'tag');
  await page.shows(/<b>black<\/b>\s+80[^]*green/);
  await choose(page, 'Pause');
  await page.shows(/Paused/);
  await db.exec('DELETE FROM tag');
  await choose(page, 'Resume');
  await page.shows(/No rows\./);

  await page.evaluate('location.hash = "#history"');
  await page.shows(/History needs an archive\s+Start every node with --archive/);
  assert.deepEqual(page.complaints, []);
});

consoleTest('the history shows row diffs, and reverts an entry without losing later writes', async scene => {
  const { page, db, write, visit } = scene;
  await write(SHOP);
  await write('UPDATE item SET cents = 0');
  await write(`BEGIN; UPDATE item SET cents = 999 WHERE id = 1; UPDATE item SET stock = 5 WHERE id = 2;
    DELETE FROM tag WHERE name = 'green'; INSERT INTO tag VALUES ('white', 1); COMMIT`);
  await visit('#history');
  await page.shows(/item\s+2 updated\s+tag\s+1 inserted\s+1 deleted[^]*item\s+120 updated/);
  await choose(page, '1 deleted');
  await page.shows(/before\s+1\s+0\s[^]*after\s+1\s+999\s[^]*deleted\s+green\s+40\s+inserted\s+white\s+1/);
  await fits(page, 'history');
  await select(page, '#size', '100');
  await page.becomes('document.querySelectorAll(".entry").length === 2', 'only the large entries are listed');
  await choose(page, '120 updated');
  await page.shows(/Rows 1–50[^]*before\s+1\s+305\s[^]*after\s+1\s+0\s/);
  await choose(page, 'Next');
  await page.shows(/Rows 51–100[^]*before\s+51\s+555\s/);
  await choose(page, 'Revert …');
  await page.shows(/would be incomplete[^]*select "Skip conflicts"/);
  assert.equal(await page.evaluate('document.querySelector("#confirm").disabled'), true);
  await page.evaluate('document.querySelector("[name=skip]").click()');
  await page.shows(/item 118 changed rows will be reverted\s+2 conflicts/);
  await fits(page, 'revert');
  await page.evaluate('document.querySelector("[name=merge]").click()');
  await page.shows(/item 119 changed rows will be reverted\s+1 conflict:/);
  await page.evaluate('document.querySelector("#confirm").focus()');
  await page.press('Enter');
  await page.shows(/Reverted entry \d+, except as noted/);
  assert.deepEqual(await db.query('SELECT cents, stock FROM item WHERE id <= 3'), [
    { cents: 999, stock: 1 },
    { cents: 310, stock: 5 },
    { cents: 315, stock: 3 },
  ]);
  assert.deepEqual(page.complaints, []);
});
