/** The console with many databases in Chromium: links, the database list and the statements. PICTURES=DIRECTORY writes screenshots. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from '../support/cluster/cluster.ts';
import { Page } from '../support/http/browser.ts';
import { choose, fits, HTTP, options, runSql } from '../support/http/console.ts';

const ODD = 'a&b #1?';

const tickets = (rows: number): string => `BEGIN;
  CREATE TABLE account (name TEXT); CREATE TABLE ticket (id INTEGER PRIMARY KEY, owner TEXT, title TEXT);
  CREATE TABLE notification_delivery_attempts_by_channel (a);
  WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT ${rows})
  INSERT INTO ticket SELECT n, 'user ' || (n % 500), 'Ticket ' || n FROM s; COMMIT`;

/** Makes the page see 10,000 more databases, which would take too long to create. */
const MANY = `{
  const real = fetch;
  const more = Array.from({ length: 10_000 }, (_, i) => ({ name: 'tenant-' + (i + 3), bytes: 8192 }));
  window.fetch = async (path, ...rest) => {
    const response = await real(path, ...rest);
    return path === 'databases' ? Response.json([...(await response.json()), ...more]) : response;
  };
}`;

const hashOf = (page: Page): Promise<string> => page.evaluate('location.hash');

test('console links open the given database, table and query, and never a different database', options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const page = await Page.open(t);
  await (await cluster.client(ODD)).exec(tickets(3));
  await (await cluster.client('a')).exec(tickets(1));
  const base = `http://${cluster.members[0]!.node.httpAddress}/`;
  const reopen = async (hash: string): Promise<void> => {
    await page.visit('about:blank');
    await page.becomes('location.href === "about:blank"', 'the console is closed');
    await page.visit(base + hash);
  };
  const database = new URLSearchParams({ database: ODD }).toString();
  await page.visit(`${base}#tables?${database}`);
  await page.shows(/No rows\./);
  await choose(page, 'ticket');
  await choose(page, 'title');
  await page.press('Enter');
  await page.shows(/Ticket 3[^]*Ticket 1/);
  const table = await hashOf(page);
  assert.equal(table, `#tables?${database}&table=ticket&sort=title&order=desc`);
  await page.evaluate('history.back()');
  await page.shows(/No rows\./);
  await reopen(`${table}&filter=${encodeURIComponent('["id","<","3"]')}&filter=invalid`);
  await page.shows(/Rows 1–2[^]*Ticket 2[^]*Ticket 1/);
  await reopen(`#tables?${database}&table=typo`);
  await page.shows(/has no table typo/);

  await page.evaluate('location.hash = "#sql"');
  await page.shows(/Read-only mode/);
  await page.evaluate('document.querySelector("#changes").click()');
  await runSql(page, "SELECT 'a+b & ü', count(*) FROM ticket");
  await page.shows(/a\+b & ü\s+3/);
  const query = await hashOf(page);
  await page.evaluate(`location.hash = "#sql?${database}&sql=DELETE+FROM+ticket+WHERE+1"`);
  await page.becomes('document.querySelector("#changes")?.checked === false', 'the link has ended the write mode');
  await reopen(query);
  await page.shows(/Read-only mode/);
  await page.evaluate('document.querySelector("#run").click()');
  await page.shows(/a\+b & ü\s+3/);

  await reopen('#sql?database=typo&sql=SELECT+1');
  await page.shows(/Database not found\s+typo does not exist/);
  await fits(page, 'not-found');
  assert.deepEqual(page.complaints, []);
});

test('among 10,000 databases, the console finds the slow statement and suggests an index for it', options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const page = await Page.open(t);
  const [small, large] = [await cluster.client('tenant-1'), await cluster.client('tenant-2')];
  await small.exec(tickets(10));
  await large.exec(tickets(20_000));
  for (let i = 0; i < 100; i++)
    await large.query(`SELECT id, title FROM ticket WHERE owner = 'user ${i}' ORDER BY title`);
  await page.send('Page.addScriptToEvaluateOnNewDocument', { source: MANY });
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#databases`);
  await page.shows(/10,002 databases[^]*1–50 of 10,002[^]*tenant-9\s[^]*tenant-10\s/);
  await choose(page, 'Size');
  await page.shows(/Total time[^t]*tenant-2\s/);
  await fits(page, 'databases');
  await page.evaluate('document.querySelector("#search").focus()');
  await page.type('T*999');
  await page.shows(/1–19 of 19/);
  assert.equal(await hashOf(page), '#databases?search=T*999&sort=bytes');

  await page.evaluate('location.hash = "#tables"');
  await page.shows(/No rows\./);
  await page.evaluate('document.querySelector("#database").click()');
  await page.shows(/9,992 more/);
  await page.type('tenant-2');
  await page.shows(/1,101 more/);
  await fits(page, 'picker');
  await page.press('Enter');
  await page.becomes('location.hash.includes("tenant-2&table=")', 'the database is open');
  await choose(page, 'ticket');
  await page.shows(/Ticket 50/);
  await fits(page, 'tenant');
  await page.evaluate('location.hash = "#backup"');
  await page.shows(/Download a database/);
  assert.ok((await page.evaluate<number>('document.querySelectorAll("*").length')) < 500);

  await page.evaluate('location.hash = "#statements"');
  await page.shows(/owner = \? ORDER BY title\s+tenant-2/);
  await fits(page, 'statements');
  await choose(page, 'Calls');
  await page.shows(/Errors\s+SELECT id, title FROM ticket WHERE owner = \?/);
  await choose(page, 'WHERE owner = ?');
  await page.shows(
    /Statement in tenant-2[^]*Calls\s+100[^]*SCAN ticket\s*full scan[^]*CREATE INDEX[^]*SEARCH ticket USING/,
  );
  await fits(page, 'statement');
  const indexes = (): Promise<unknown[]> => large.query("SELECT name FROM sqlite_schema WHERE type = 'index'");
  await page.evaluate('document.querySelector("[aria-label=\'Index advice\'] a").click()');
  await page.shows(/Read-only mode/);
  assert.deepEqual(await indexes(), []);
  await page.evaluate('document.querySelector("#changes").click(); document.querySelector("#run").click()');
  await page.shows(/rows? changed in/);
  assert.equal((await indexes()).length, 1);

  for (const name of ['tenant-3', 'tenant-4', 'tenant-10'])
    await (await cluster.client(name)).query('SELECT 1 AS summed');
  await page.evaluate('location.hash = "#statements"');
  await page.shows(/Open a statement for its plan/);
  await page.evaluate('document.querySelector("[id^=match]").focus()');
  await page.type('tenant-?');
  await page.press('Enter');
  await page.shows(/AS summed\s+2 databases/);
  await choose(page, 'AS summed');
  await page.shows(/Statement in 2 databases[^]*The plan is from tenant-[34]/);

  await cluster.admin.setQuota('tenant-2', 10 * 2 ** 20);
  await page.evaluate('location.hash = "#databases?search=tenant-2&sort=bytes"');
  await page.shows(/[1-9][\d.]*% of 10\s?MiB/);
  assert.deepEqual(page.complaints, []);
});
