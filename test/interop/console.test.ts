/** The web console in Chromium, at nodes of a real cluster. PICTURES=FOLDER writes what it looks like. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { before, test } from 'node:test';
import { Page, withoutBrowser } from '../support/http/browser.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { httpNode, PATIENT } from '../support/http/http.ts';
import { load } from '../support/builds/packages.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const SCREENS = {
  phone: { width: 390, height: 844 },
  laptop: { width: 1280, height: 800 },
  large: { width: 2560, height: 1300 },
} as const;

const HTTP = { http: { address: '127.0.0.1:0' } };
const options = { skip: withoutBrowser };
/** The modifier key in Chromium's protocol. */
const CONTROL = 2;

/** The program of axe-core, which finds what people with disabilities cannot use. */
let axe = '';
before(async () => {
  if (withoutBrowser === false) axe = (await load<{ default: { source: string } }>('axe-core')).default.source;
});

/** No part of the page may stick out at any size, and axe-core finds nothing in light and in dark. */
async function fits(page: Page, name: string): Promise<void> {
  await page.evaluate(`${axe};undefined`);
  for (const [size, screen] of Object.entries(SCREENS)) {
    for (const isDark of [false, true]) {
      await page.resize({ ...screen, isDark });
      const width = await page.evaluate<number>('document.documentElement.scrollWidth');
      assert.ok(width <= screen.width, `${name}, ${size}: the page is ${width} wide`);
      if (size === 'laptop') {
        const found = await page.evaluate('axe.run().then(({ violations }) => JSON.stringify(violations, null, 1))');
        assert.equal(found, '[]', `${name}${isDark ? ', dark' : ''}`);
      }
      const folder = process.env['PICTURES'];
      if (folder === undefined) continue;
      writeFileSync(path.join(folder, `${name}-${size}-${isDark ? 'dark' : 'light'}.png`), await page.picture());
    }
  }
}

/** Focuses the first button or link with this text, and presses Enter. */
async function choose(page: Page, text: string): Promise<void> {
  const isThere = `[...document.querySelectorAll('button, a, summary')].find(({ innerText }) => innerText.includes(${JSON.stringify(text)}))`;
  await page.becomes(`${isThere} !== undefined`, `there is a button "${text}"`);
  await page.evaluate(`${isThere}.focus()`);
  await page.press('Enter');
}

test('the console moves the lead, and shows a failover and why nobody leads', options, async t => {
  const cluster = await TestCluster.start(t, 3, HTTP);
  const page = await Page.open(t);
  const watched = await cluster.follower();
  await page.visit(`http://${watched.node.httpAddress}/`);
  await page.shows(/Writes work\s+One more node may fail, and writes go on/);
  const leader = (): Promise<string> => page.evaluate('document.querySelector(".leader h2")?.textContent');
  const before = await cluster.leader();
  assert.equal(await leader(), before.address);
  await fits(page, 'healthy');

  const next = cluster.members.find(member => member !== watched && member !== before)!;
  await choose(page, 'Move the lead');
  await page.shows(/Open transactions are rolled back/);
  await page.evaluate(`document.querySelector('[value="${next.id}"]').click()`);
  await fits(page, 'question');
  await page.evaluate('document.querySelector("#confirm").focus()');
  await page.press('Enter');
  await page.shows(/The lead has moved/);
  await page.shows(new RegExp(`${next.address}\\s+leads`));
  assert.equal((await cluster.leader()).address, next.address);

  await next.stop();
  await page.shows(new RegExp(`If one more node fails, writes stop[^]*${next.address}\\s+gone`));
  const second = await cluster.leader();
  assert.equal(await leader(), second.address);
  await page.shows(new RegExp(`What has happened[^]*${second.address} leads now`));
  await fits(page, 'one-gone');
  await page.evaluate('location.hash = "#rates"');
  await page.shows(/Statements a second[^]*leads now/);
  await fits(page, 'rates');
  await page.evaluate('location.hash = "#members"');

  const third = cluster.running.find(member => member !== watched)!;
  await third.stop();
  await page.shows(/Writes have stopped\s+No server can lead until 1 more voter is up[^]*No leader/);
  await fits(page, 'no-leader');
  assert.deepEqual(page.complaints, []);
  await watched.stop();
  await page.shows(/This node does not answer/);
});

test('the console shows who keeps others from writing, and ends it by keyboard', options, async t => {
  const cluster = await TestCluster.start(t, 1, { ...HTTP, ...PATIENT });
  const page = await Page.open(t);
  const db = await cluster.client('shop');
  await db.exec('CREATE TABLE "<b>" (a)');
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/`);
  await page.shows(/Writes work/);
  const slow = db.transaction(async tx => {
    await tx.exec('INSERT INTO "<b>" VALUES (1)');
    const other = db.exec('INSERT INTO "<b>" VALUES (2)');
    await page.shows(/1 write waits for another client\s+shop: The client at/);
    await choose(page, 'See and end it');
    await page.shows(/1 write waits[^]*shop: The client at [^]*holds the write lock/);
    await fits(page, 'lock');
    await choose(page, 'End it …');
    await page.shows(/its transaction is rolled back/);
    await fits(page, 'lock-question');
    await page.press('Tab');
    await page.press('Enter');
    await other;
    await tx.exec('INSERT INTO "<b>" VALUES (3)');
  });
  await assert.rejects(slow, /an operator canceled it/);
  await page.shows(/No write waits/);
  const reading = db.query(
    'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT sum(n) AS "<b>" FROM s',
  );
  void reading.then(undefined, () => {});
  await page.shows(/SELECT sum\(n\) AS "<b>"/);
  assert.deepEqual(page.complaints, []);
  await db.close({ timeoutMs: 0 });
});

test(
  'the console runs SQL, changes nothing unless it is told to, and never takes values for markup',
  options,
  async t => {
    const cluster = await TestCluster.start(t, 1, HTTP);
    const page = await Page.open(t);
    const db = await cluster.client('shop');
    const markup = '<img src=x onerror="document.title=1">';
    await db.exec(
      `CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, cents INT, picture BLOB); CREATE TABLE "${markup.replaceAll('"', '""')}" (a)`,
    );
    await db.query("INSERT INTO item (name, cents, picture) VALUES (?, 350, x'0102'), ('tea', NULL, NULL)", [markup]);
    await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#sql`);
    await page.shows(/item[^]*Only reads run/);
    await choose(page, 'item');
    await page.shows(/name text[^]*cents int/);
    await page.press('Tab');
    await page.press('Enter');
    await page.shows(/2 rows in [^]*<img src=x onerror="document.title=1">\s+350\s+BLOB of 2 bytes[^]*NULL/);
    await fits(page, 'sql');

    const run = async (text: string): Promise<void> => {
      await page.evaluate('document.querySelector("#sql").focus(), document.querySelector("#sql").select()');
      await page.type(text);
      await page.press('Enter', CONTROL);
    };
    await run('DELETE FROM item');
    await page.shows(/This would change the database/);
    await choose(page, 'Plan');
    await page.shows(/SCAN item|SQLite needs no plan/);
    await page.evaluate('document.querySelector("#changes").click()');
    await run('DELETE FROM item');
    await page.shows(/2 rows changed in/);
    const endless = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT';
    await run(`${endless} n FROM s`);
    await page.shows(/The first 1,000 rows in/);
    await run(`${endless} sum(n) FROM s`);
    await page.shows(/Running …/);
    await choose(page, 'Cancel');
    await page.shows(/Cancelled/);
    assert.equal(await page.evaluate('document.querySelectorAll("main img").length'), 0);
    assert.deepEqual(page.complaints, []);
  },
);

test(
  'the console shows what has changed since a moment, what a table was like, and brings rows back',
  options,
  async t => {
    const cluster = await TestCluster.start(t, 1, { ...HTTP, archive: temporaryDirectory(t) });
    const page = await Page.open(t);
    const db = await cluster.client('shop');
    await db.exec("BEGIN; CREATE TABLE tea (name TEXT); INSERT INTO tea VALUES ('Assam'), ('Sencha'); COMMIT");
    await db.exec('DELETE FROM tea');
    await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#backup`);
    await page.shows(/The archive reaches up to now[^]*Save a copy/);
    await choose(page, 'Latest changes');
    await page.shows(/Entry \d+ changed/);
    await choose(page, 'Compare with before');
    await page.shows(/tea 2 rows gone/);
    await fits(page, 'backup');
    await choose(page, 'Read it as it was');
    await page.shows(/Statements read shop as it was just before/);
    await page.evaluate('document.querySelector("#run").click()');
    await page.shows(/2 rows in [^]*Assam\s+Sencha/);
    await page.evaluate(
      `const moment = document.querySelector('#moment'); moment.value = 'A day ago'; moment.dispatchEvent(new Event('change'))`,
    );
    await page.shows(/Statements read shop as it was at/);
    await page.evaluate('document.querySelector("#run").click()');
    await page.shows(/is before the archive: it begins at/);
    await page.evaluate('location.hash = "#backup"');
    await choose(page, 'Bring back');
    await page.shows(/2 rows will come back/);
    await page.evaluate('document.querySelector("#confirm").focus()');
    await page.press('Enter');
    await page.shows(/tea is back/);
    assert.deepEqual(await db.query('SELECT count(*) AS count FROM tea'), [{ count: 2 }]);
    await page.shows(/Nothing differs from just before/);

    await db.exec("UPDATE tea SET name = 'Mate' WHERE name = 'Assam'");
    const updated = Number((await db.token()).split('-')[1]);
    await until(
      async () => (await cluster.members[0]!.node.status()).archive!.entry! >= updated,
      'the update is archived',
      60_000,
    );
    await choose(page, 'Latest changes');
    await choose(page, 'Compare with before');
    await choose(page, 'Bring back all of shop');
    await page.shows(/All tables will be as they were just before [^]*tea 1 row will get its earlier values/);
    await page.press('Escape');
    // The field has the focus, and begins with the present.
    await page.evaluate(
      `const then = document.querySelector('#then'); then.value = 'other'; then.dispatchEvent(new Event('change'))`,
    );
    await page.press('Enter');
    await page.shows(/Nothing differs from \d/);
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
  await choose(page, 'Latest changes');
  await choose(page, 'Compare with before');
  await page.shows(/customer 1 row gone[^]*view ids is gone/);
  await choose(page, 'Bring back');
  await page.shows(/view ids comes back[^]*Invoice has lost 1 row that referred to customer/);
  await fits(page, 'undo');
  await page.evaluate('document.querySelector("[name=also]").click()');
  await page.shows(/invoice 1 row will come back/);
  await page.evaluate('document.querySelector("#confirm").click()');
  await page.shows(/customer, invoice is back/);
  assert.deepEqual(await db.query('SELECT invoice.id FROM invoice JOIN ids'), [{ id: 7 }]);
  assert.deepEqual(page.complaints, []);
});

test('the console asks for a token, and goes on by keyboard alone', options, async t => {
  const page = await Page.open(t);
  await page.visit(`http://${await httpNode(t, ['a-token-of-this-test'])}/`);
  await page.shows(/Who are you/);
  await page.type('wrong');
  await page.press('Enter');
  await page.shows(/does not know this token/);
  await fits(page, 'token');
  await page.evaluate('document.querySelector("#token").select()');
  await page.type('a-token-of-this-test');
  await page.press('Enter');
  await page.shows(/Writes work/);
});
