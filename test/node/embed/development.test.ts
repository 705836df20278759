/** The development node of `embed`, and the other processes of its project. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { cpSync, existsSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { Child, run, type Finished } from '../../support/child.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { MAIN } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { addMigration, Application, createProject, type Variables } from './application.ts';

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

const CLEAN_ENV = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('DQLITE_')));
const command = (t: TestContext, cwd: string, args: string[], variables: Variables = {}): Promise<Finished> =>
  run(t, process.execPath, [MAIN, ...args], { cwd, env: { ...CLEAN_ENV, ...variables } });

async function startProject(t: TestContext, note: string): Promise<{ project: string; app: Application }> {
  const { project } = await createProject(t);
  const app = new Application(t, project, {}, DEVELOPMENT);
  await app.start();
  await app.query(`INSERT INTO note VALUES ('${note}')`);
  return { project, app };
}

const addressOf = (app: Application): Promise<string> => app.run(({ database }) => database.node!.boundAddress);

test("sql, status, top and watch use the working directory's node without flags, and say so", async t => {
  // The second node cannot listen on the default port.
  await startProject(t, 'other');
  const { project, app } = await startProject(t, 'own');
  const notice =
    `Using the development node in .dqlite, at ${await addressOf(app)}.\n` +
    'Its member address is 127.0.0.1:9019, but that port was taken: do not pass it to -s.\n';
  for (const [args, output] of [
    [['sql', 'app.db', NOTES], /^own\n$/],
    [['status'], /healthy/],
    [['top', '--limit', '100'], /INSERT INTO note/],
  ] as const) {
    const { code, stdout, stderr } = await command(t, project, [...args], { DQLITE_NODE_HISTORY: 'history' });
    assert.deepEqual({ code, stderr }, { code: 0, stderr: notice }, stdout);
    assert.match(stdout, output);
  }
  const watch = new Child(t, process.execPath, [MAIN, 'watch', 'app.db', '--initial'], {
    cwd: project,
    env: CLEAN_ENV,
  });
  await watch.line(/"text":"own"/);
  const consoleAddress = (): Promise<unknown> => app.run(({ database }) => database.node!.httpAddress);
  const before = await consoleAddress();
  await app.stop();
  await app.start();
  assert.equal(await consoleAddress(), before);
  await app.query("INSERT INTO note VALUES ('after a restart')");
  await watch.line(/"text":"after a restart"/);
});

test('other commands, credentials and variables get the address of the development node only as a hint', async t => {
  const { project, app } = await startProject(t, 'own');
  const hint = `hint: for the development node in this directory, use -s ${await addressOf(app)}\n`;
  const deletion = ['sql', 'app.db', 'DELETE FROM note'];
  for (const [args, variables] of [
    [['delete', 'app.db', '--yes'], {}],
    [[...deletion, '--secret-file', 'cluster.secret'], {}],
    [deletion, { DQLITE_SECRET_FILE: 'cluster.secret' }],
    [deletion, { DQLITE_DIRECTORY: '/srv/app' }],
  ] as const) {
    const { code, stderr } = await command(t, project, [...args], variables);
    assert.equal(code, 2, stderr);
    assert.ok(stderr.includes(hint), stderr);
  }
  assert.deepEqual(await app.query(NOTES), [{ text: 'own' }]);
});

test("a command rejects a stopped development node, and another project's node at its recorded address", async t => {
  const [other, own] = [await startProject(t, 'other'), await startProject(t, 'own')];
  await own.app.stop();
  const file = path.join(own.project, '.dqlite/development.json');
  const record = JSON.parse(readFileSync(file, 'utf8'));
  for (const running of [undefined, { address: await addressOf(other.app), pid: process.pid }]) {
    writeFileSync(file, JSON.stringify({ ...record, running }));
    const { code, stderr } = await command(t, own.project, ['sql', 'app.db', 'DELETE FROM note']);
    assert.equal(code, 1, stderr);
    assert.match(stderr, /development node is not running in .*\n  hint: start your application first/);
    assert.doesNotMatch((await command(t, own.project, ['delete', 'app.db'])).stderr, /hint/);
  }
  assert.deepEqual(await other.app.query(NOTES), [{ text: 'other' }]);
});

test('the console of a development node needs the token in .dqlite, which it keeps across restarts', async t => {
  const { project, app } = await startProject(t, 'own');
  const [, url, file] = /url=(\S+) tokenFile=(\S+)/.exec(await app.line(/level=info .*serving the web console/))!;
  assert.equal(path.relative(project, file!), '.dqlite/http.token');
  assert.equal(statSync(file!).mode & 0o777, 0o600);
  const token = readFileSync(file!, 'utf8').trim();
  const query = async (bearer?: string): Promise<number> => {
    const address = await app.run(({ database }) => database.node!.httpAddress);
    const headers = { 'content-type': 'application/json', ...(bearer && { authorization: `Bearer ${bearer}` }) };
    const body = JSON.stringify({ sql: NOTES });
    return (await fetch(`http://${address}/app.db/query`, { method: 'POST', headers, body })).status;
  };
  assert.match(await (await fetch(url!, { headers: { accept: 'text/html' } })).text(), /<title>/);
  assert.deepEqual([await query(), await query(`x${token}`), await query(token)], [401, 401, 200]);
  assert.doesNotMatch(app.stderr, new RegExp(`level=(warn|error)|${token}`));

  await app.stop();
  const squatter = createServer().listen(Number(new URL(url!).port), '127.0.0.1');
  t.after(() => void squatter.close());
  await once(squatter, 'listening');
  await app.start();
  assert.deepEqual([await query(), await query(token)], [401, 200]);

  await app.stop();
  writeFileSync(file!, '');
  await app.start();
  assert.deepEqual([await query(token), await query(readFileSync(file!, 'utf8').trim())], [401, 200]);

  await app.stop();
  writeFileSync(file!, `# for the editor\n${token}\n"x${token}"\n`);
  await app.start();
  assert.deepEqual([await query(token), await query(`x${token}`)], [200, 200]);
});

test('a development node with an HTTP address opens no other console', async t => {
  const { project } = await createProject(t);
  const address = `127.0.0.1:${await freePort()}`;
  const app = new Application(t, project, { DQLITE_HTTP: address }, DEVELOPMENT);
  await app.start();
  assert.equal(await app.run(({ database }) => database.node!.httpAddress), address);
  const file = path.join(project, '.dqlite/http.token');
  assert.equal(existsSync(file), false);

  await app.stop();
  writeFileSync(file, 'not a token\n');
  await app.start();
  assert.equal(await app.run(({ database }) => database.node!.httpAddress), address);
});
