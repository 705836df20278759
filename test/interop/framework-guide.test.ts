/** Builds and deploys an application of each framework with the code and the commands of docs/guides/frameworks.md. */

import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { administer, connect } from '../../src/client/index.ts';
import { CLIENTS } from '../support/builds/packages.ts';
import { Child, run } from '../support/child.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 600_000;
const FIXTURES = path.join(CLIENTS, 'framework-guide');
const BLOCKS = blocksOf('docs/guides/frameworks.md');

/** Both ignore later releases of indirect dependencies, which could fail an unchanged commit. */
const NPM = 'npm install --ignore-scripts --no-audit --no-fund --before 2027-01-03';
const PNPM = 'npx --yes pnpm@12.31.0 install --no-frozen-lockfile --ignore-scripts --config.resolution-mode=time-based';

interface Framework {
  readonly fixture: string;
  /** The directory of the guide's two modules. */
  readonly modules: string;
  readonly files: readonly string[];
  readonly build: string;
}

const NEXT = {
  fixture: 'next',
  modules: 'lib',
  files: ['instrumentation.ts', 'lib/next.ts', 'next.config.ts'],
  build: 'next',
};
const SVELTEKIT = { fixture: 'sveltekit', modules: 'src/lib/server', files: ['src/hooks.server.ts'], build: 'vite' };
const NUXT = { fixture: 'nuxt', modules: 'server/utils', files: ['server/plugins/database.ts'], build: 'nuxt' };
const NEST = { fixture: 'nest', modules: 'src', files: ['src/main.ts'], build: 'nest' };

const SETUPS: [string, Framework, string][] = [
  ['Next.js', NEXT, NPM],
  ['Next.js with pnpm', NEXT, PNPM],
  ['SvelteKit', SVELTEKIT, NPM],
  ['Nuxt', NUXT, NPM],
  ['Nuxt with pnpm', NUXT, PNPM],
  ['NestJS', NEST, NPM],
];

const blockStartingWith = (start: string): string => BLOCKS.find(({ text }) => text.startsWith(start))!.text;

function write(file: string, text: string): void {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text);
}

async function shell(scope: Scope, cwd: string, script: string, variables = {}): Promise<string> {
  const env = { ...process.env, NEXT_TELEMETRY_DISABLED: '1', NUXT_TELEMETRY_DISABLED: '1', ...variables };
  const { code, stdout, stderr } = await run(scope, 'sh', ['-ec', script], { cwd, env, deadlineMs: DEADLINE_MS });
  assert.equal(code, 0, `${script}\n${stdout}${stderr}`);
  return stdout;
}

async function createProject(scope: Scope, { fixture, modules, files }: Framework, install: string): Promise<string> {
  const project = path.join(temporaryDirectory(scope), 'project');
  cpSync(path.join(FIXTURES, fixture), project, { recursive: true });
  for (const name of files) write(path.join(project, name), blockStartingWith(`// ${name}\n`));
  for (const name of ['db.ts', 'lifecycle.ts'])
    write(path.join(project, modules, name), blockStartingWith(`// ${name}\n`));
  const visit = readFileSync(path.join(FIXTURES, 'visit.ts'), 'utf8');
  write(path.join(project, modules, 'visit.ts'), fixture === 'nest' ? visit : visit.replace('db.js', 'db'));
  write(path.join(project, 'drizzle/1_visit.sql'), 'CREATE TABLE visit (at);');
  // Outside the project, so that the release's package.json finds it by its absolute path.
  const packed = temporaryDirectory(scope);
  await shell(scope, ROOT, `npm pack --ignore-scripts --pack-destination ${packed}`);
  const tarball = path.join(packed, readdirSync(packed)[0]!);
  const manifest = JSON.parse(readFileSync(path.join(project, 'package.json'), 'utf8'));
  manifest.dependencies['dqlite-node'] = `file:${tarball}`;
  write(path.join(project, 'package.json'), JSON.stringify(manifest));
  await shell(scope, project, install);
  return project;
}

/** Three instances of one project, which run from a directory where the project's packages are out of reach. */
async function createDeployment(t: TestContext, framework: Framework, install: string) {
  // The servers must exit before their directories are removed.
  const cleanUps: (() => void | Promise<void>)[] = [];
  t.after(async () => {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  });
  const scope = { after: (work: () => void | Promise<void>) => void cleanUps.push(work) };
  const project = await createProject(scope, framework, install);
  const commands = blockStartingWith(`npx ${framework.build} build\n`).trim().split('\n');
  const startCommand = commands.pop()!.replace(/^cd release && /, 'exec env ');

  const state = temporaryDirectory(scope);
  const secretFile = path.join(state, 'cluster.secret');
  await shell(scope, state, `${process.execPath} ${MAIN} secret > ${secretFile}`);
  const servers: string[] = [];
  while (servers.length < 3) servers.push(`127.0.0.1:${await freePort()}`);
  const clientVariables = { DQLITE_SERVERS: servers.join(), DQLITE_SECRET_FILE: secretFile };
  const nodeVariables = servers.map((address, index) => ({
    DQLITE_ADDRESS: address,
    DQLITE_DIRECTORY: path.join(state, `node${index}`),
  }));

  let release = '';
  async function build(): Promise<void> {
    const unused = path.join(state, 'build');
    const variables = { ...clientVariables, ...nodeVariables[0], DQLITE_DIRECTORY: unused };
    await shell(scope, project, commands.join('\n'), variables);
    assert.ok(!existsSync(unused), 'the build started a node');
    release = path.join(temporaryDirectory(scope), 'release');
    renameSync(path.join(project, 'release'), release);
  }

  async function start(variables: object) {
    const port = String(await freePort());
    const listen = { HOST: '127.0.0.1', HOSTNAME: '127.0.0.1', PORT: port };
    const env = { ...process.env, ...listen, ...clientVariables, ...variables };
    const child = new Child(scope, 'sh', ['-c', startCommand], { cwd: release, env });
    async function visit(): Promise<unknown> {
      let response: Response | undefined;
      await until(async () => {
        assert.ok(!child.hasExited, child.stdout + child.stderr);
        response = await fetch(`http://127.0.0.1:${port}/visit`).catch(() => undefined);
        return response !== undefined;
      }, 'the instance responds');
      assert.equal(response!.status, 200, child.stdout + child.stderr);
      return response!.json();
    }
    function stop(): Promise<unknown> {
      child.signal('SIGTERM');
      return child.end(25_000);
    }
    return { child, visit, stop };
  }
  const openClient = () => connect({ servers, secretFile, database: 'app.db' });
  return { build, start, servers, nodeVariables, openClient, cluster: administer({ servers, secretFile }) };
}

const visited = (count: number) => ({ count, matches: 1, isDrizzleError: true });

/** A node that was closed has no open log segment. */
const hasOpenSegment = (directory: string): boolean => readdirSync(directory).some(name => name.startsWith('open-'));

for (const [name, framework, install] of SETUPS) {
  test(name, async t => {
    const { build, start, servers, nodeVariables, openClient, cluster } = await createDeployment(t, framework, install);
    await build();
    const instances = [await start(nodeVariables[0]!)];

    await t.test('an instance holds its requests while it waits for a quorum', async () => {
      const early = instances[0]!.visit();
      // This takes as long as a client's default timeout.
      await assert.rejects(cluster.leader(), { code: 'NO_LEADER' });
      instances.push(await start(nodeVariables[1]!), await start(nodeVariables[2]!));
      assert.deepEqual(await early, visited(1));
      assert.deepEqual(await instances[1]!.visit(), visited(2));
      assert.deepEqual(await instances[2]!.visit(), visited(3));
    });

    await t.test('the same release runs without a node, and exits on SIGTERM', async () => {
      const instance = await start({});
      assert.deepEqual(await instance.visit(), visited(4));
      await instance.stop();
    });

    await t.test('an instance exits if its node cannot start', async () => {
      const second = await start(nodeVariables[0]!);
      const relative = await start({ ...nodeVariables[0], DQLITE_DIRECTORY: 'data' });
      assert.equal((await second.child.end()).code, 1);
      assert.match(second.child.stderr, /LOCKED/);
      assert.equal((await relative.child.end()).code, 1);
      assert.match(relative.child.stderr, /absolute path/);
    });

    await t.test('SIGTERM finishes a running request, and closes the node', async () => {
      const leader = servers.indexOf((await cluster.leader()).address);
      const running = instances[leader]!.visit();
      const db = await openClient();
      await until(async () => (await db.query('SELECT * FROM visit')).length === 5, 'the request has begun');
      await db.close();
      for (const index of [leader, (leader + 1) % 3, (leader + 2) % 3]) {
        assert.ok(hasOpenSegment(nodeVariables[index]!.DQLITE_DIRECTORY));
        await instances[index]!.stop();
        assert.ok(!hasOpenSegment(nodeVariables[index]!.DQLITE_DIRECTORY));
      }
      assert.deepEqual(await running, visited(5));
    });

    await t.test('a new build finds the data', async () => {
      await build();
      const restarted = await Promise.all(nodeVariables.map(start));
      assert.deepEqual(await restarted[0]!.visit(), visited(6));
      await Promise.all(restarted.map(({ stop }) => stop()));
    });
  });
}
