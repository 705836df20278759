/** The development node of `embed`, and the other processes of its project. */

import assert from 'node:assert/strict';
import { cpSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { addMigration, Application, createProject } from './application.ts';

const DEVELOPMENT = { development: true };
const IMPATIENT = { development: true, client: { acquireTimeoutMs: 300 } };
const NOTES = 'SELECT text FROM note';

const hasNode = (app: Application): Promise<boolean> => app.run(({ database }) => database.node !== undefined);

test('two development nodes run side by side, and keep their data out of git', async t => {
  const projects = [(await createProject(t)).project, (await createProject(t)).project];
  const apps = projects.map(project => new Application(t, project, {}, DEVELOPMENT));
  for (const [i, app] of apps.entries()) {
    await app.start();
    await app.query(`INSERT INTO note VALUES (${i})`);
  }
  const address = /address=(\S+)/.exec(await apps[1]!.line(/single node for development, without an archive/))![1]!;
  assert.match((await dqliteNode(t, 'sql', '-s', address, 'app.db', NOTES)).stdout, /\b1\b/);
  assert.equal(readFileSync(path.join(projects[0]!, '.dqlite/.gitignore'), 'utf8'), '*\n');
  await apps[1]!.stop();

  const unstarted = new Application(t, projects[1]!, {}, IMPATIENT);
  await assert.rejects(unstarted.query(NOTES), { message: /development node is not running/ });
  await apps[0]!.stop();
  await unstarted.start();
  assert.deepEqual(await unstarted.query(NOTES), [{ text: 1 }]);
});

test("a second process uses its project's node, and takes it over after the first has ended", async t => {
  const [other, project] = [(await createProject(t)).project, (await createProject(t)).project];
  await new Application(t, other, {}, DEVELOPMENT).start();
  const server = new Application(t, project, {}, DEVELOPMENT);
  await server.start();
  await server.query('INSERT INTO note VALUES (1)');
  assert.deepEqual(await new Application(t, project, {}, DEVELOPMENT).query(NOTES), [{ text: 1 }]);

  addMigration(project, '2_tag.sql', 'CREATE TABLE tag (name);');
  const script = new Application(t, project, {}, DEVELOPMENT);
  await script.start();
  assert.ok((await script.line(/using the development node of another process/)).includes('.dqlite'));
  await script.query('INSERT INTO tag VALUES (2)');
  assert.deepEqual([await server.query('SELECT * FROM tag'), await hasNode(script)], [[{ name: 2 }], false]);

  server.signal('SIGKILL');
  await server.end();
  assert.deepEqual([await script.query(NOTES), await hasNode(script)], [[{ text: 1 }], true]);

  const next = new Application(t, project, {}, DEVELOPMENT);
  await next.start();
  await script.stop();
  assert.deepEqual([await next.query(NOTES), await hasNode(next)], [[{ text: 1 }], true]);
});

test("the processes of a copied project never use the original's node", async t => {
  const { project } = await createProject(t);
  const original = new Application(t, project, {}, DEVELOPMENT);
  await original.start();
  await original.stop();
  const copy = temporaryDirectory(t);
  cpSync(project, copy, { recursive: true });
  await original.start();
  cpSync(path.join(project, '.dqlite/development.json'), path.join(copy, '.dqlite/development.json'));
  await assert.rejects(new Application(t, copy, {}, IMPATIENT).query(NOTES), /development node is not running/);

  const server = new Application(t, copy, {}, DEVELOPMENT);
  await server.start();
  const ids = await Promise.all([original, server].map(app => app.run(({ database }) => database.node!.clusterId)));
  assert.notEqual(ids[0], ids[1]);
  await server.query('INSERT INTO note VALUES (1)');
  assert.deepEqual(await original.query(NOTES), []);
});
