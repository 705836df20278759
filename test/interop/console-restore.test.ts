/** In the console, a restore changes no more than its dialog lists, and a damaged archive is reported. */

import assert from 'node:assert/strict';
import { choose, confirmDialog } from '../support/http/console.ts';
import { consoleTest } from '../support/http/console-scene.ts';
import { until } from '../support/wait.ts';

consoleTest('a restore stops if it would change more than its preview', async ({ page, db, write, visit }) => {
  await write("BEGIN; CREATE TABLE tea (name); INSERT INTO tea VALUES ('Assam'); COMMIT");
  await write('DELETE FROM tea');
  await visit('#backup');
  await choose(page, 'Recent changes');
  await choose(page, 'Compare with previous state');
  await page.shows(/tea 1 row deleted/);
  await write("INSERT INTO tea VALUES ('Mate'), ('Sencha')");
  await choose(page, 'Restore all of shop');
  await page.shows(/tea 1 changed row will be reverted, 1 newer row will be deleted/);
  await write("BEGIN; INSERT INTO tea VALUES ('Oolong'); CREATE TABLE invoice (id); COMMIT");
  await confirmDialog(page);
  await page.shows(/invoice will be dropped[^]*\b(?:tea|invoice) has changed since the preview/);
  await page.shows(/2 newer rows will be deleted/);
  assert.equal((await db.query('SELECT * FROM tea LEFT JOIN invoice')).length, 3);
  await confirmDialog(page);
  await page.shows(/Restored shop\./);
  assert.deepEqual(await db.query('SELECT name FROM tea'), [{ name: 'Assam' }]);
  assert.deepEqual(page.complaints, []);
});

consoleTest('a restore that was outdated offers to discard later writes', async ({ page, db, write, visit }) => {
  await write("BEGIN; CREATE TABLE tea (name); INSERT INTO tea VALUES ('Assam'); COMMIT");
  await write("UPDATE tea SET name = 'Mate'");
  await visit('#backup');
  await choose(page, 'Recent changes');
  await choose(page, 'Compare with previous state');
  await choose(page, 'Restore all of shop');
  await page.shows(/tea 1 changed row will be reverted/);
  assert.doesNotMatch(await page.evaluate<string>('document.querySelector("dialog[open]").innerText'), /discard/);
  await write("UPDATE tea SET name = 'Sencha'");
  await confirmDialog(page);
  await page.shows(/Restore, and discard later writes too[^]*tea has changed since the preview/);
  assert.deepEqual(await db.query('SELECT name FROM tea'), [{ name: 'Sencha' }]);
  await write("INSERT INTO tea VALUES ('Oolong')");
  await choose(page, 'Restore, and discard later writes too');
  await page.shows(/Restored shop\./);
  assert.deepEqual(await db.query('SELECT name FROM tea'), [{ name: 'Assam' }]);
});

consoleTest('a revert that has begun offers no way to cancel it', async ({ page, db, write, visit }) => {
  await write("BEGIN; CREATE TABLE tea (name); INSERT INTO tea VALUES ('Assam'); CREATE TABLE other (a); COMMIT");
  await write("UPDATE tea SET name = 'Mate'");
  await visit('#history');
  await choose(page, '1 updated');
  await choose(page, 'Revert …');
  await page.shows(/1 changed row will be reverted/);
  await page.evaluate(`{ const original = fetch; const held = new Promise(resolve => window.release = resolve);
    fetch = async (path, init) => (init.body?.includes('"undo"') && await held, original(path, init)) }`);
  await confirmDialog(page);
  for (let i = 0; i < 3; i++) await page.press('Escape');
  const text = await page.evaluate<string>('document.querySelector("dialog[open]").innerText');
  assert.deepEqual([/Working …/.test(text), /Cancel/.test(text)], [true, false]);
  await page.evaluate('release()');
  await page.shows(/Reverted entry/);
  assert.deepEqual(await db.query('SELECT name FROM tea'), [{ name: 'Assam' }]);
});

consoleTest('the Backup page says when restore points have disappeared', async scene => {
  const { page, node, db, write, visit } = scene;
  await write('CREATE TABLE tea (name)');
  await visit('#backup');
  await page.shows(/The archive is up to date/);
  scene.emptyArchive();
  const isReported = async (): Promise<boolean> => {
    await db.exec("INSERT INTO tea VALUES ('Assam')");
    return (await node.status()).findings.some(({ kind }) => kind === 'archive-objects-lost');
  };
  await until(isReported, 'the status reports the loss', 180_000);
  await page.shows(/objects have disappeared from the archive/);
});
