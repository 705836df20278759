/**
 * Builds an application of Next.js, SvelteKit, Nuxt and NestJS with the code and the commands of
 * docs/guides/frameworks.md. The tests deploy each recipe on three instances, stop the leader under writes, reload a
 * development server during a request, and restore Next.js from the archive.
 */

import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { administer, connect } from '../../src/client/index.ts';
import { hasOpenSegment } from '../node/embed/application.ts';
import { CLIENTS } from '../support/builds/packages.ts';
import { Child, run } from '../support/child.ts';
import {
  copiedFiles,
  NEST,
  NEXT,
  NUXT,
  releaseCommands,
  SVELTEKIT,
  type Framework,
} from '../support/docs/frameworks.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 600_000;
const FIXTURES = path.join(CLIENTS, 'framework-guide');

const ENV = { ...process.env, NEXT_TELEMETRY_DISABLED: '1', NUXT_TELEMETRY_DISABLED: '1' };

/** Both ignore later releases of indirect dependencies, which could fail an unchanged commit. */
const NPM = 'npm install --ignore-scripts --no-audit --no-fund --before 2027-01-08';
const PNPM = 'npx --yes pnpm@12.31.0 install --no-frozen-lockfile --ignore-scripts --config.resolution-mode=time-based';

const SETUPS: [string, Framework, string][] = [
  ['Next.js', NEXT, NPM],
  ['Next.js with pnpm', NEXT, PNPM],
  ['SvelteKit', SVELTEKIT, NPM],
  ['Nuxt', NUXT, NPM],
  ['Nuxt with pnpm', NUXT, PNPM],
  ['NestJS', NEST, NPM],
];

function write(file: string, text: string): void {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text);
}

async function shell(scope: Scope, cwd: string, script: string, variables = {}): Promise<string> {
  const env = { ...ENV, ...variables };
  const { code, stdout, stderr } = await run(scope, 'sh', ['-ec', script], { cwd, env, deadlineMs: DEADLINE_MS });
  assert.equal(code, 0, `${script}\n${stdout}${stderr}`);
  return stdout;
}

async function createProject(scope: Scope, framework: Framework, install: string): Promise<string> {
  const { fixture, modules } = framework;
  const root = temporaryDirectory(scope);
  const project = path.join(root, 'project');
  cpSync(path.join(FIXTURES, fixture), project, { recursive: true });
  for (const [name, text] of Object.entries(copiedFiles(framework))) write(path.join(project, name), text);
  const visit = readFileSync(path.join(FIXTURES, 'visit.ts'), 'utf8');
  write(path.join(project, modules, 'visit.ts'), fixture === 'nest' ? visit : visit.replace('db.js', 'db'));
  write(path.join(project, 'drizzle/1_visit.sql'), 'CREATE TABLE visit (at); CREATE TABLE event (action);');
  const tarball = (await shell(scope, ROOT, `npm pack -s --ignore-scripts --pack-destination ${root}`)).trim();
  const manifest = JSON.parse(readFileSync(path.join(project, 'package.json'), 'utf8'));
  // The quick start records a relative path too, which is wrong inside the release.
  manifest.dependencies['dqlite-node'] = `file:../${tarball}`;
  write(path.join(project, 'package.json'), JSON.stringify(manifest));
  await shell(scope, project, install);
  return project;
}

/** A server in its own process group, because a development server has child processes. */
async function startServer(scope: Scope, cwd: string, command: string, variables: object) {
  const port = String(await freePort());
  const env = { ...ENV, HOST: '127.0.0.1', HOSTNAME: '127.0.0.1', PORT: port, ...variables };
  const child = new Child(scope, 'setsid', ['sh', '-c', `exec ${command}`], { cwd, env });
  scope.after(() => void (child.hasExited || process.kill(-child.pid, 'SIGKILL')));
  const request = (action = 'visit'): Promise<Response> => fetch(`http://127.0.0.1:${port}/visit?action=${action}`);
  async function visit(action?: string): Promise<unknown> {
    let response: Response | undefined;
    await until(async () => {
      assert.ok(!child.hasExited, child.stdout + child.stderr);
      response = await request(action).catch(() => undefined);
      return response !== undefined;
    }, 'the instance responds');
    assert.equal(response!.status, 200, child.stdout + child.stderr);
    return response!.json();
  }
  function stop(): Promise<unknown> {
    child.signal('SIGTERM');
    return child.end(25_000);
  }
  return { child, request, visit, stop };
}

/** The servers must exit before their directories are removed. */
function reverseScope(t: TestContext): Scope {
  const cleanUps: (() => void | Promise<void>)[] = [];
  t.after(async () => {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  });
  return { after: work => void cleanUps.push(work) };
}

/** Three instances of one project, which run from a directory where the project's packages are out of reach. */
async function createDeployment(scope: Scope, project: string, framework: Framework) {
  const commands = releaseCommands(framework);
  const state = temporaryDirectory(scope);
  const secretFile = path.join(state, 'cluster.secret');
  const archive = path.join(state, 'archive');
  await shell(scope, state, `${process.execPath} ${MAIN} secret > ${secretFile}`);
  const servers: string[] = [];
  while (servers.length < 3) servers.push(`127.0.0.1:${await freePort()}`);
  const nodeVariables = servers.map((address, index) => ({
    DQLITE_ADDRESS: address,
    DQLITE_JOIN: servers.join(),
    DQLITE_DIRECTORY: path.join(state, `node${index}`),
    DQLITE_SECRET_FILE: secretFile,
    DQLITE_ARCHIVE: archive,
  }));

  let release = '';
  async function build(variables: object): Promise<void> {
    const unused = path.join(state, 'build');
    const emptyCache = { npm_config_cache: temporaryDirectory(scope) };
    const directory = 'DQLITE_ADDRESS' in variables ? { DQLITE_DIRECTORY: unused } : {};
    await shell(scope, project, commands.build, { ...variables, ...directory, ...emptyCache });
    assert.ok(!existsSync(unused) && !existsSync(path.join(project, '.dqlite')), 'the build started a node');
    release = path.join(temporaryDirectory(scope), 'release');
    renameSync(path.join(project, 'release'), release);
  }

  const start = (variables: object) => startServer(scope, release, commands.start, variables);
  async function count(table: string, where = 'true'): Promise<unknown> {
    await using db = await connect({ servers, secretFile, database: 'app.db' });
    return (await db.query(`SELECT 1 FROM ${table} WHERE ${where}`)).length;
  }
  return { build, start, count, servers, secretFile, nodeVariables, cluster: administer({ servers, secretFile }) };
}

const visited = (count: number) => ({ count, matches: 1, isDrizzleError: true });

async function checkDeployment(t: TestContext, scope: Scope, project: string, framework: Framework): Promise<void> {
  const deployment = await createDeployment(scope, project, framework);
  const { build, start, count, servers, secretFile, nodeVariables, cluster } = deployment;
  const findLeader = async (): Promise<number> => servers.indexOf((await cluster.leader()).address);
  const hasThreeVoters = async (): Promise<boolean> =>
    (await cluster.servers()).filter(({ role }) => role === 'voter').length === 3;
  await build(nodeVariables[0]!);
  let instances = [await start(nodeVariables[0]!)];

  await t.test('an instance holds its requests while it waits for a quorum', async () => {
    const early = instances[0]!.visit();
    // This takes as long as a client's default timeout.
    await assert.rejects(cluster.leader(), { code: 'NO_LEADER' });
    instances.push(await start(nodeVariables[1]!), await start(nodeVariables[2]!));
    assert.deepEqual(await early, visited(1));
    assert.deepEqual(await instances[1]!.visit(), visited(2));
    assert.deepEqual(await instances[2]!.visit(), visited(3));
    await until(hasThreeVoters, 'all members are voters');
  });

  await t.test('the same release runs without a node, and exits on SIGTERM', async () => {
    const instance = await start({ DQLITE_SERVERS: servers.join(), DQLITE_SECRET_FILE: secretFile });
    assert.deepEqual(await instance.visit(), visited(4));
    await instance.stop();
  });

  await t.test('an instance exits if its node cannot start', async () => {
    const failing = [
      [await start(nodeVariables[0]!), /LOCKED/],
      [await start({ ...nodeVariables[0], DQLITE_DIRECTORY: 'data' }), /absolute path/],
      [await start({}), /no cluster to use/],
    ] as const;
    for (const [{ child }, message] of failing) {
      assert.equal((await child.end()).code, 1);
      assert.match(child.stderr, message);
    }
  });

  await t.test(
    "SIGTERM finishes the leader's work, and hands over without a failed write on another instance",
    async () => {
      const leader = await findLeader();
      const [stopping, other] = [instances[leader]!, instances[(leader + 1) % 3]!];
      await stopping.visit('later');
      const running = stopping.visit();
      await until(async () => (await count('visit')) === 5, 'the request has begun');
      const stopped = stopping.stop();
      let [writes, slowestMs] = [0, 0];
      for (let writesAfterExit = 0; writesAfterExit < 5; writes++) {
        if (stopping.child.hasExited) writesAfterExit++;
        const startMs = performance.now();
        await other.visit('write');
        slowestMs = Math.max(slowestMs, performance.now() - startMs);
      }
      await stopped;
      t.diagnostic(`the slowest of ${writes} writes took ${Math.round(slowestMs)} ms`);
      assert.ok(!hasOpenSegment(nodeVariables[leader]!.DQLITE_DIRECTORY));
      assert.deepEqual(await running, visited(5));
      assert.equal(await count('event', "action = 'write'"), writes);
      assert.equal(await count('event', "action = 'late'"), 1);
    },
  );

  await t.test('a new build, without any setting, finds the data', async () => {
    await Promise.all(instances.map(({ stop }) => stop()));
    await build({});
    instances = await Promise.all(nodeVariables.map(start));
    assert.deepEqual(await instances[0]!.visit(), visited(6));
  });

  if (framework !== NEXT) return;
  await t.test('the archive restores the data after the loss of every directory', async () => {
    await Promise.all(instances.map(({ visit }) => visit('version')));
    const leader = await findLeader();
    for (const index of [leader, (leader + 1) % 3, (leader + 2) % 3]) await instances[index]!.stop();
    for (const { DQLITE_DIRECTORY } of nodeVariables) rmSync(DQLITE_DIRECTORY, { recursive: true });
    instances = await Promise.all(nodeVariables.map(start));
    const refused = await Promise.race(instances.map(({ child }) => child.end().then(() => child)));
    assert.match(refused.stderr, /dqlite-node restore/);
    await Promise.all(instances.map(({ stop }) => stop()));

    const { DQLITE_ARCHIVE, DQLITE_DIRECTORY, DQLITE_ADDRESS } = nodeVariables[0]!;
    const restore = blocksOf('docs/operations/deployment.md')
      .find(({ text }) => text.includes('dqlite-node restore'))!
      .text.replace('npx dqlite-node', `${process.execPath} ${MAIN}`)
      .replace('/mnt/backup/app', DQLITE_ARCHIVE)
      .replace('/srv/app/cluster.secret', secretFile)
      .replace('/srv/app/data', DQLITE_DIRECTORY)
      .replace('10.0.0.1:9001', DQLITE_ADDRESS);
    await shell(scope, project, restore);
    instances = await Promise.all(nodeVariables.map(start));
    assert.deepEqual(await instances[2]!.visit(), visited(7));
  });
}

async function checkDevelopment(scope: Scope, project: string, framework: Framework): Promise<void> {
  const script = framework === NEST ? 'start:dev' : 'dev';
  const { child, request } = await startServer(scope, project, `npm run ${script}`, {});
  // TypeScript's watcher restarts the server whenever a directory appears in or above the project, so any request can fail.
  const get = (action: string): Promise<Record<string, unknown> | undefined> =>
    request(action)
      .then(response => (response.ok ? (response.json() as Promise<Record<string, unknown>>) : undefined))
      .catch(() => undefined);
  const eventually = (isSo: () => Promise<boolean>, what: string): Promise<void> =>
    until(isSo, what).catch((cause: unknown) => {
      throw new Error(`${what}:\n${child.stdout}${child.stderr}`, { cause });
    });
  const hasRowIn = async (version: string): Promise<boolean> => {
    const state = await get('version');
    return state?.['version'] === version && state['count'] !== 0;
  };
  await eventually(async () => (await get('visit'))?.['matches'] === 1, 'the server uses its database');
  let open: Promise<unknown> | undefined;
  await eventually(() => {
    open ??= get('slow').finally(() => (open = undefined));
    return hasRowIn('first');
  }, 'a slow request has begun');
  const file = path.join(project, framework.modules, 'visit.ts');
  write(file, readFileSync(file, 'utf8').replace("'first'", "'second'"));
  await eventually(() => hasRowIn('second'), 'the new code finds the data');
  await open;
  assert.doesNotMatch(child.stdout + child.stderr, /LOCKED/);
  assert.ok(existsSync(path.join(project, '.dqlite/.gitignore')));
}

for (const [name, framework, install] of SETUPS) {
  test(name, async t => {
    const scope = reverseScope(t);
    const project = await createProject(scope, framework, install);
    await t.test('in production', subtest => checkDeployment(subtest, reverseScope(subtest), project, framework));
    if (install !== NPM) return;
    await t.test('the development server needs no setup, and reloads during an open request', subtest =>
      checkDevelopment(reverseScope(subtest), project, framework),
    );
  });
}
