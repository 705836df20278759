/** The console shows values as they are, and never shows old data, an error or a limit as the current state. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FakeS3, s3Error } from '../support/archive/fake-s3.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { Page } from '../support/http/browser.ts';
import { allowChanges, choose, fits, HTTP, options, runSql, select } from '../support/http/console.ts';
import { consoleTest } from '../support/http/console-scene.ts';
import { until } from '../support/wait.ts';

consoleTest('a restore point follows the user from SQL to Backup, where a comparison has its time', async scene => {
  const { page, write, visit } = scene;
  await write("BEGIN; CREATE TABLE tea (name); INSERT INTO tea VALUES ('Assam'); COMMIT");
  await visit('#sql');
  await page.shows(/Read-only mode/);
  await select(page, '#moment', 'other');
  await page.shows(/Statements read shop as it was/);
  await write('DELETE FROM tea');
  await choose(page, 'Restore rows');
  await page.shows(/tea 1 row deleted[^]*Compared at \d\d:\d\d:\d\d\. Later writes are not included/);
  await write("INSERT INTO tea VALUES ('Assam')");
  await choose(page, 'Compare again');
  await page.shows(/No changes since/);
  await choose(page, 'Members');
  await choose(page, 'Backup');
  await page.shows(/^(?![^]*No changes since)[^]*Choose a restore point to see/);
  assert.deepEqual(page.complaints, []);
});

consoleTest('History continues past pages without a match', async ({ page, write, visit }) => {
  await write('CREATE TABLE tea (name)');
  await write("INSERT INTO tea VALUES ('Assam')");
  await visit('#members');
  // The node ends a page like this after 15,000 commits without a match.
  await page.evaluate(`{ const original = fetch; let pages = 0;
    fetch = (path, init) => init.body?.includes('"history"') && pages++ < 3
      ? Promise.resolve(new Response('{"result":{"entries":[],"next":' + window.entryCount + '}}\\n')) : original(path, init) }`);
  await page.evaluate(`fetch('status', {}).then(r => r.json()).then(s => window.entryCount = s.archive.entry + 1)`);
  await choose(page, 'History');
  await page.shows(/tea\s+1 inserted/);
});

test('values keep their spaces and their width, and a trial run shows its effect', options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const [page, db] = [await Page.open(t), await cluster.client('shop')];
  await db.exec("CREATE TABLE city (name); INSERT INTO city VALUES ('New York'), (' New  York'), (' ')");
  await (await cluster.client('x'.repeat(120))).exec('CREATE TABLE t (a)');
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#tables?database=shop`);
  await page.shows(/ New {2}York/);
  assert.deepEqual(await page.evaluate('[...document.querySelectorAll(".padding")].map(e => e.offsetWidth > 0)'), [
    true,
    true,
  ]);

  await choose(page, 'Statements');
  await page.shows(/Database/);
  await fits(page, 'statements-long-name');
  await page.resize({ width: 1280, height: 800 });
  await choose(page, 'SQL');
  await allowChanges(page);
  await runSql(
    page,
    `SELECT ${Array(8)
      .fill("'a sentence of several ordinary words'")
      .map((text, i) => `${text} AS c${i}`)
      .join()}`,
  );
  await page.shows(/1 row in/);
  const heights = await page.evaluate<number[]>(
    '[...document.querySelectorAll(".result tr")].map(row => row.offsetHeight)',
  );
  assert.ok(heights[1]! < 1.5 * heights[0]!, heights.join());
  await runSql(page, 'BEGIN; DELETE FROM city WHERE 1; ROLLBACK');
  await page.shows(/3 rows changed and rolled back/);

  await choose(page, 'Members');
  await page.shows(/No other voter is up to take over/);
  await cluster.admin.freeze('shop');
  await choose(page, 'Databases');
  await page.shows(/shop frozen/);
});

test('Tables forgets a deleted database', options, async t => {
  const cluster = await TestCluster.start(t, 1, HTTP);
  const page = await Page.open(t);
  for (const name of ['kept', 'old']) await (await cluster.client(name)).exec('CREATE TABLE t (a)');
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/#tables`);
  await page.becomes('document.querySelectorAll("#database option").length === 2', 'both databases are offered');
  await (await cluster.client('old')).exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  await page.becomes('document.querySelectorAll("#database option").length === 1', 'one database is offered');
});

const S3_FAULTS: Readonly<Record<string, (s3: FakeS3) => void>> = {
  refuses: s3 => (s3.intercept = () => s3Error(403, 'AccessDenied')),
  fails: s3 => (s3.intercept = () => s3Error(500, 'InternalError')),
  hangs: s3 => (s3.intercept = () => 'hang'),
};

for (const [name, inject] of Object.entries(S3_FAULTS)) {
  test(`Backup and History report an S3 archive that ${name}`, options, async t => {
    const s3 = await FakeS3.start(t);
    const archive = { to: 's3://bucket/backup', endpoint: s3.endpoint, keys: { id: 'id', secret: 'secret' } };
    const cluster = await TestCluster.start(t, 1, { archive, ...HTTP });
    const [page, db, { node }] = [await Page.open(t), await cluster.client('shop'), cluster.members[0]!];
    const text = (): Promise<string> => page.evaluate('document.body.innerText');
    await db.exec('CREATE TABLE tea (name)');
    await page.visit(`http://${node.httpAddress}/#backup`);
    await page.shows(/The archive is up to date/);

    inject(s3);
    await db.exec("INSERT INTO tea VALUES ('Assam')");
    await until(async () => /Backups are at risk/.test(await text()), 'Backup reports the fault', 120_000);
    await choose(page, 'History');
    const hasEnded =
      'document.querySelector("[aria-label=\'Log entries\'] :is(.problem, ol, .quiet:not(.late))") !== null';
    await until(() => page.evaluate<boolean>(hasEnded), 'the search has ended', 400_000);
    assert.match(await page.evaluate('document.querySelector(".problem").innerText'), /s3:\/\/bucket/i);

    s3.intercept = () => undefined;
    s3.dropConnections();
    await until(async () => (await node.status()).isHealthy, 'the archive has recovered', 180_000);
    await choose(page, 'Refresh');
    await page.shows(/tea\s+1 inserted/);
  });
}
