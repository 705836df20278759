/** A library on a drop-in driver, such as Knex, shares the node of `embed`. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import type * as Driver from '../../../src/drivers/sync/index.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { Application, createProject, hasOpenSegment } from './application.ts';

const DRIVER = pathToFileURL(path.join(ROOT, 'dist/lib/drivers/sync/index.js')).href;

/** Inserts a note through the driver, and returns all notes. */
const addNote = (app: Application, text: string, options: object = {}): Promise<unknown[]> =>
  app.run(
    async ({ load }, given: { url: string; text: string; options: object }) => {
      const { default: Database } = (await load(given.url)) as never as typeof Driver;
      const db = new Database('app.db', { timeout: 500, ...given.options });
      db.exec('CREATE TABLE IF NOT EXISTS note (text)');
      db.prepare('INSERT INTO note VALUES (?)').run(given.text);
      return db.prepare('SELECT text FROM note').pluck().all();
    },
    { url: DRIVER, text, options },
  );

test('the driver uses a node whose settings are in the code, and never takes it over', async t => {
  const { project, servers, secretFile } = await createProject(t);
  const node = { address: servers[0]!, join: servers, directory: path.join(project, 'data'), secretFile };
  const app = new Application(t, project, {}, { node });
  await app.start();
  assert.deepEqual(await addNote(app, 'driver'), ['driver']);
  assert.deepEqual(await app.query('SELECT text FROM note'), [{ text: 'driver' }]);
  await app.stop();
  await assert.rejects(addNote(app, 'lost'), { code: 'SQLITE_BUSY' });
  await app.start();
  assert.deepEqual(await addNote(app, 'again'), ['driver', 'again']);
  app.run(() => process.exit(0)).catch(() => {});
  assert.equal((await app.end()).code, 0);
  assert.ok(!hasOpenSegment(node.directory));
});

test("the driver uses its own project's development node, whichever port that has", async t => {
  const apps = await Promise.all(
    [0, 1].map(async () => new Application(t, (await createProject(t)).project, {}, { development: true })),
  );
  await assert.rejects(addNote(apps[0]!, 'early'), /await its start\(\) first/);
  for (const app of apps) await app.start();
  for (const [i, app] of apps.entries()) {
    assert.deepEqual(await addNote(app, `project ${i}`), [`project ${i}`]);
    assert.deepEqual(await app.query('SELECT text FROM note'), [{ text: `project ${i}` }]);
  }
});

test('start fails at once, and names the order, if the driver has started the node', async t => {
  const { project, members } = await createProject(t);
  const app = new Application(t, project, members[0]!);
  await addNote(app, 'first');
  await assert.rejects(app.start(), { code: 'USAGE', hint: /await start\(\) before the driver opens/ });
});

test('a driver with another directory keeps its own node', async t => {
  const { project, members } = await createProject(t);
  const app = new Application(t, project, members[0]!);
  await app.start();
  const address = `127.0.0.1:${await freePort()}`;
  await addNote(app, 'elsewhere', { address, join: [address], directory: path.join(project, 'other') });
  assert.deepEqual(await app.query('SELECT text FROM note'), []);
});

test("a blocking write does not wait for a transaction of embed's client", async t => {
  const app = new Application(t, (await createProject(t)).project, {}, { development: true });
  await app.start();
  const outcomes = await app.run(async ({ load, database: { client } }, url: string) => {
    const { default: Database } = (await load(url)) as never as typeof Driver;
    const [db, unrelated] = ['app.db', 'other.db'].map(name => new Database(name, { timeout: 4000 }));
    const found: Record<string, string> = {};
    const write = (name: string, target = db!, sql = `INSERT INTO note VALUES ('${name}')`): void => {
      try {
        target.exec(sql);
        found[name] = 'ok';
      } catch (error) {
        const { code, message } = error as { code: string; message: string };
        found[name] = code === 'SQLITE_BUSY' && message.includes('another connection of this thread') ? 'own' : message;
      }
    };
    for (const mode of ['immediate', 'lazy', 'deferred', 'concurrent'] as const) {
      await client.transaction(
        async tx => {
          await tx.exec("INSERT INTO note VALUES ('client')");
          write(mode);
          write('unrelated', unrelated, 'CREATE TABLE IF NOT EXISTS a (b)');
        },
        { mode },
      );
    }
    write('afterwards');
    const reserved = await client.reserve();
    await reserved.exec('BEGIN IMMEDIATE');
    write('reserved');
    // The slow statement keeps the request pending until the driver's call begins.
    const committed = reserved.exec(`CREATE TABLE slow AS
      WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300000) SELECT max(i) FROM n; COMMIT`);
    for (let turn = 0; turn < 3; turn++) await new Promise(resolve => setImmediate(resolve));
    write('committing');
    await committed;
    await reserved.release();
    return found;
  }, DRIVER);
  const rejected = { immediate: 'own', lazy: 'own', deferred: 'own', reserved: 'own' };
  assert.deepEqual(outcomes, { ...rejected, concurrent: 'ok', unrelated: 'ok', afterwards: 'ok', committing: 'ok' });
  const written = await app.query("SELECT text FROM note WHERE text != 'client'");
  assert.deepEqual(written, [{ text: 'concurrent' }, { text: 'afterwards' }, { text: 'committing' }]);
});
