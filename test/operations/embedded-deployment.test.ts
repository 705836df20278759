/**
 * Runs the embedding guide's service and the deployment recipe (docs/operations/deployment.md) on three instances under
 * load: a good release, one whose migration fails, one that crashes after its migration, and the rollback. Every 100
 * ms, at least two instances must complete a write.
 */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, readFileSync, readlinkSync, symlinkSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { createSecret } from '../../src/base/host/index.ts';
import { connect } from '../../src/client/index.ts';
import { Child, run } from '../support/child.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 180_000;
const RESTART_DELAY_MS = 2000;
const ROUND_MS = 100;
const HOSTS = ['127.0.0.1', '127.0.0.2', '127.0.0.3'];
const [NODE_PORT, HTTP_PORT] = [await freePort(), await freePort()];

/** Returns a file of the guide, with loopback addresses and free ports. */
function fileOfGuide(firstLine: string): string {
  const blocks = ['docs/guides/embedding.md', 'docs/operations/deployment.md'].flatMap(page => blocksOf(page));
  const { text } = blocks.find(block => block.text.startsWith(firstLine))!;
  return text
    .replaceAll('10.0.0.', '127.0.0.')
    .replace(/9001|8080/g, port => String(port === '9001' ? NODE_PORT : HTTP_PORT))
    .replace(`listen(${HTTP_PORT})`, `listen(${HTTP_PORT}, process.env.HOST)`)
    .replaceAll('npx dqlite-node', `${process.execPath} ${MAIN}`);
}

const SERVICE = fileOfGuide('// service.mjs');
const FIRST = { '20270101_visit.sql': 'CREATE TABLE visit (path TEXT)' };
const SECOND = { ...FIRST, '20270310_index.sql': 'CREATE INDEX by_path ON visit (path)' };
const RELEASES = {
  first: { service: SERVICE, migrations: FIRST },
  good: { service: SERVICE, migrations: SECOND },
  unmigratable: { service: SERVICE, migrations: { ...SECOND, '20270311_twice.sql': 'CREATE TABLE visit (path)' } },
  // It applies a migration from a merged branch, and serves for a moment before it crashes.
  bad: {
    service: `${SERVICE}\nawait setTimeout(2000);\nthrow new Error('a dependency is missing');`,
    migrations: { ...SECOND, '20270309_coupon.sql': 'CREATE TABLE coupon (code TEXT)' },
  },
};

function write(file: string, text: string): void {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text, { mode: 0o700 });
}

/** Stands for a machine's service manager, which restarts the application after a failure. */
class Machine {
  readonly #t: TestContext;
  readonly #host: string;
  readonly directory: string;
  #child: Child | undefined = undefined;
  crashes = 0;

  constructor(t: TestContext, host: string, directory: string) {
    this.#t = t;
    this.#host = host;
    this.directory = directory;
    for (const [name, { service, migrations }] of Object.entries(RELEASES)) {
      write(path.join(directory, 'releases', name, 'service.mjs'), service);
      for (const [file, sql] of Object.entries(migrations))
        write(path.join(directory, 'releases', name, 'migrations', file), sql);
    }
    symlinkSync('releases/first', path.join(directory, 'current'));
  }

  get release(): string {
    return path.basename(readlinkSync(path.join(this.directory, 'current')));
  }

  start(): void {
    const unit = readFileSync(path.join(ROOT, 'deploy/app.service'), 'utf8')
      .replaceAll('/srv/app', this.directory)
      .replaceAll('/mnt', path.dirname(this.directory));
    const variables = [...`${unit}${fileOfGuide('DQLITE_ADDRESS=')}`.matchAll(/\b([A-Z_]+)=(\S+)/g)].map(
      ([, name, value]) => [name, value],
    );
    const own = { DQLITE_ADDRESS: `${this.#host}:${NODE_PORT}`, DQLITE_HTTP: '127.0.0.1:0', HOST: this.#host };
    const env = { ...process.env, ...Object.fromEntries(variables), ...own };
    const options = { cwd: /^WorkingDirectory=(.*)/m.exec(unit)![1]!, env, mayCrash: this.release === 'bad' };
    const child = (this.#child = new Child(this.#t, process.execPath, ['service.mjs'], options));
    void child.exited.then(async ({ code }) => {
      if (code === 0) return;
      this.crashes++;
      await sleep(RESTART_DELAY_MS);
      if (this.#child === child) this.start();
    });
  }

  async stop(): Promise<void> {
    const child = this.#child;
    this.#child = undefined;
    child?.signal('SIGTERM');
    await child?.end(DEADLINE_MS);
  }
}

/** Sends a write to every instance in each round. */
class Load {
  readonly acknowledged: string[] = [];
  /** The rounds in which fewer than two instances succeeded. */
  readonly outages: string[][] = [];
  readonly #stopping = new AbortController();
  readonly #finished = this.#run();

  async #run(): Promise<void> {
    for (let round = 0; !this.#stopping.signal.aborted; round++) {
      const [outcomes] = await Promise.all([Promise.all(HOSTS.map(host => this.#write(host, round))), sleep(ROUND_MS)]);
      if (outcomes.filter(outcome => outcome === 'ok').length < 2) this.outages.push(outcomes);
    }
  }

  async #write(host: string, round: number): Promise<string> {
    const key = `/${host}/${round}`;
    try {
      const response = await fetch(`http://${host}:${HTTP_PORT}${key}`);
      const text = await response.text();
      if (!response.ok) return text;
      this.acknowledged.push(key);
      return 'ok';
    } catch (error) {
      return String((error as Error).cause);
    }
  }

  stop(): Promise<void> {
    this.#stopping.abort();
    return this.#finished;
  }
}

async function areHealthy(): Promise<boolean> {
  const responses = await Promise.allSettled(HOSTS.map(host => fetch(`http://${host}:${HTTP_PORT}/health`)));
  return responses.every(response => response.status === 'fulfilled' && response.value.ok);
}

test('a bad release stops at the first instance and is rolled back, while two instances keep serving', async t => {
  const machines: Machine[] = [];
  t.after(() => Promise.all(machines.map(machine => machine.stop())));
  const root = temporaryDirectory(t);
  const secret = createSecret();
  mkdirSync(path.join(root, 'node_modules'));
  symlinkSync(ROOT, path.join(root, 'node_modules/dqlite-node'));
  for (const directory of ['.config/app', ...HOSTS]) write(path.join(root, directory, 'cluster.secret'), secret);
  for (const host of HOSTS) write(path.join(root, host, 'http.token'), 'a-token-of-this-test');
  machines.push(...HOSTS.map(host => new Machine(t, host, path.join(root, host))));

  // The recipe reaches the service managers through these replacements for ssh and systemctl.
  const control = http.createServer((request, response) => {
    const [, verb, host] = request.url!.split('/') as ['', 'start' | 'stop', string];
    void Promise.resolve(machines[HOSTS.indexOf(host)]![verb]()).then(() => response.end());
  });
  t.after(() => control.close());
  const controlPort = await freePort();
  await once(control.listen(controlPort, '127.0.0.1'), 'listening');
  write(path.join(root, 'bin/ssh'), `#!/bin/sh\nHOST=$1 sh -c "$(echo "$2" | sed "s#/srv/app#${root}/$1#g")"\n`);
  write(path.join(root, 'bin/systemctl'), `#!/bin/sh\ncurl -fsS http://127.0.0.1:${controlPort}/$1/$HOST\n`);
  write(path.join(root, 'deploy.sh'), fileOfGuide('#!/bin/sh'));
  const deploy = (args: string[], variables = {}) => {
    const env = {
      ...process.env,
      PATH: `${root}/bin:${process.env['PATH']}`,
      HOME: root,
      no_proxy: '*',
      SETTLE_SECONDS: '1',
      ...variables,
    };
    return run(t, 'sh', ['deploy.sh', ...args], { cwd: root, env, deadlineMs: DEADLINE_MS });
  };
  const releases = (): string[] => machines.map(({ release }) => release);

  for (const machine of machines) machine.start();
  await until(areHealthy, 'the first release serves', DEADLINE_MS);
  const load = new Load();
  t.after(() => load.stop());

  const good = await deploy(['deploy', 'good']);
  assert.deepEqual([good.code, releases()], [0, ['good', 'good', 'good']], good.stdout + good.stderr);

  const unmigratable = await deploy(['deploy', 'unmigratable']);
  assert.deepEqual([unmigratable.code, releases()], [1, ['good', 'good', 'good']]);
  assert.match(unmigratable.stderr, /table visit already exists/);

  const missing = await deploy(['rollback', 'missing', HOSTS[0]!]);
  assert.deepEqual(releases(), ['good', 'good', 'good']);
  assert.notEqual(missing.code, 0);
  assert.match(missing.stderr, /releases\/missing/);
  assert.ok(await areHealthy(), 'a missing release stops no instance');

  const bad = await deploy(['deploy', 'bad'], { WAIT_SECONDS: '10', SETTLE_SECONDS: '8' });
  assert.deepEqual([bad.code, releases()], [1, ['bad', 'good', 'good']], bad.stdout + bad.stderr);
  assert.match(bad.stderr, /Restarted so far: 127\.0\.0\.1\./);
  await until(() => machines[0]!.crashes > 0, 'the bad release has crashed', DEADLINE_MS);

  assert.equal((await deploy(['rollback', 'good', HOSTS[0]!])).code, 0);
  await until(areHealthy, 'the previous release serves again', DEADLINE_MS);
  assert.deepEqual(releases(), ['good', 'good', 'good']);

  await load.stop();
  assert.deepEqual(load.outages, []);
  await using db = await connect({ servers: HOSTS.map(host => `${host}:${NODE_PORT}`), database: 'app.db', secret });
  assert.deepEqual(await db.query('SELECT * FROM coupon'), [], 'the bad release applied its migration');
  const stored = await db.query<{ path: string; n: number }>('SELECT path, count(*) AS n FROM visit GROUP BY path');
  const counts = new Map(stored.map(row => [row.path, row.n]));
  assert.deepEqual(
    load.acknowledged.filter(key => counts.get(key) !== 1),
    [],
  );
});

test('the rolling restart rejects an invalid duration, and names a node whose restart fails', async t => {
  const command = [path.join(ROOT, 'deploy/rolling-restart.sh'), '--health', 'true', 'true', '[ $node = a ] || exit 5'];
  const roll = (SETTLE_SECONDS: string) =>
    run(t, 'sh', [...command, 'a', 'b', 'c'], { env: { ...process.env, SETTLE_SECONDS } });
  const invalid = await roll('30s');
  assert.deepEqual([invalid.code, invalid.stdout], [2, '']);
  const failed = await roll('0');
  assert.equal(failed.code, 5);
  assert.match(failed.stderr, /restart of b failed.*\nRestarted so far: a b\./);
});
