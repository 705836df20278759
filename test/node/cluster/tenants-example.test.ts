/** Runs examples/tenants on three instances, and kills the one that leads. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync } from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { connectMany, type Client, type Databases } from '../../../src/client/index.ts';
import { createTestDatabase } from '../../../src/node/testing/index.ts';
import { Child } from '../../support/child.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const EXAMPLE = path.join(ROOT, 'examples/tenants');
const DEADLINE_MS = 120_000;

test('the multi-tenant example has fewer than 250 lines', () => {
  const files = readdirSync(EXAMPLE, { recursive: true, encoding: 'utf8' }).filter(name => /\.(?:mjs|sql)$/.test(name));
  assert.ok(
    files
      .map(name => readFileSync(path.join(EXAMPLE, name), 'utf8'))
      .join('')
      .split('\n').length < 250,
  );
});

type Handler = (job: { key: string }) => unknown;

/** Runs the example's worker on a new tenant. */
async function startWorker(t: TestContext, handle: Handler): Promise<Client> {
  const { work } = (await import(pathToFileURL(path.join(EXAMPLE, 'jobs.mjs')).href)) as {
    work: (tenants: Databases, match: string, handle: Handler) => Promise<void>;
  };
  const db = await createTestDatabase({ migrations: path.join(EXAMPLE, 'migrations') });
  const tenants = await connectMany({ servers: db.servers, create: false });
  t.after(() => tenants.close().then(() => db.close()));
  void work(tenants, db.database, handle);
  return db;
}

test('the job queue does not reuse an idempotency key after a tenant is created again', async t => {
  const keys: string[] = [];
  const db = await startWorker(t, ({ key }) => keys.push(key));
  for (let round = 0; round < 2; round++) {
    await db.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
    await db.migrate(path.join(EXAMPLE, 'migrations'));
    await db.exec('INSERT INTO job (payload) VALUES (1)');
    await until(async () => (await db.sql`SELECT 1 FROM job`).length === 0, 'the job is done');
  }
  assert.equal(new Set(keys).size, 2);
});

for (const [behavior, handle] of [
  ['never returns', () => new Promise(() => {})],
  ['throws a string', () => AbortSignal.abort('failed').throwIfAborted()],
] as const) {
  test(`the job queue records a failed attempt if the handler ${behavior}`, async t => {
    const timeout = AbortSignal.timeout.bind(AbortSignal);
    t.mock.method(AbortSignal, 'timeout', () => timeout(10));
    const db = await startWorker(t, handle);
    await db.exec('INSERT INTO job (payload) VALUES (1)');
    const error = async (): Promise<unknown> => (await db.sql`SELECT error FROM job`)[0]!['error'];
    await until(async () => (await error()) !== null, 'the attempt fails');
    assert.match(String(await error()), /^(?:TimeoutError|failed)/);
  });
}

test('the job queue does not overflow its timer for a job that is due in a month', async t => {
  const { mock } = t.mock.method(globalThis, 'setTimeout');
  const longestMs = (): number => Math.max(...mock.calls.map(call => call.arguments[1] ?? 0));
  const db = await startWorker(t, () => {});
  await db.exec("INSERT INTO job (payload, run_at) VALUES (1, unixepoch('now', '1 month'))");
  await until(() => longestMs() > 2 ** 30, 'the timer is set');
  assert.ok(longestMs() < 2 ** 31);
});

/** The webhook rejects the first attempt of each job, and all attempts for a ticket whose title begins with "poison". */
async function startWebhook(t: TestContext): Promise<{ url: string; delivered: Map<string, string> }> {
  const [tried, delivered] = [new Set<string>(), new Map<string, string>()];
  const server = http.createServer((request, response) => {
    const key = request.headers['idempotency-key'] as string;
    const answer = (body: unknown): void => {
      const { title } = body as { title: string };
      const isAccepted = tried.has(key) && !title.startsWith('poison');
      tried.add(key);
      if (isAccepted) delivered.set(key, title);
      response.writeHead(isAccepted ? 200 : 500).end();
    };
    json(request).then(answer, () => response.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`, delivered };
}

interface Instance {
  readonly address: string;
  readonly url: string;
  readonly child: Child;
}

async function startInstances(t: TestContext, webhook: string): Promise<Instance[]> {
  const cwd = temporaryDirectory(t);
  cpSync(EXAMPLE, cwd, { recursive: true });
  mkdirSync(path.join(cwd, 'node_modules'));
  symlinkSync(ROOT, path.join(cwd, 'node_modules/dqlite-node'));
  symlinkSync(path.join(ROOT, 'node_modules/drizzle-orm'), path.join(cwd, 'node_modules/drizzle-orm'));
  const servers: string[] = [];
  while (servers.length < 3) servers.push(`127.0.0.1:${await freePort()}`);
  const instances: Instance[] = [];
  for (const address of servers) {
    const port = await freePort();
    const env = { ...process.env, ADDRESS: address, CLUSTER: servers.join(), PORT: String(port), WEBHOOK: webhook };
    const child = new Child(t, process.execPath, ['service.mjs'], { cwd, env });
    instances.push({ address, url: `http://127.0.0.1:${port}`, child });
  }
  await Promise.all(instances.map(({ child }) => child.line(/^ready /, DEADLINE_MS)));
  return instances;
}

test("the multi-tenant example runs each support ticket's job once, despite retries and a leader failure", async t => {
  const webhook = await startWebhook(t);
  const instances = await startInstances(t, webhook.url);
  const servers = instances.map(({ address }) => address);
  const tenants = await connectMany({ servers, create: false, acquireTimeoutMs: DEADLINE_MS });
  t.after(() => tenants.close({ timeoutMs: 100 }));
  const { cluster } = tenants;
  const hasVoters = async (): Promise<boolean> =>
    (await cluster.servers()).filter(({ role }) => role === 'voter').length === 3;
  await until(hasVoters, 'three voters', DEADLINE_MS);
  let turn = 0;
  const send = (route: string, init: RequestInit, status: number): Promise<void> =>
    until(
      async () => {
        const response = await fetch(instances[turn++ % 3]!.url + route, init).catch(() => undefined);
        await response?.body?.cancel();
        return response?.status === status;
      },
      `${route} returns ${status}`,
      DEADLINE_MS,
    );
  const add = (tenant: string, title: string, status = 201): Promise<void> =>
    send(
      `/${tenant}/tickets`,
      { method: 'POST', headers: { 'idempotency-key': title }, body: JSON.stringify({ title }) },
      status,
    );
  const names = ['a', 'b', 'c', 'd'];
  for (const name of names) await send(`/${name}`, { method: 'PUT' }, 200);
  await add('typo', 'lost', 404);
  await send('/typo/tickets', {}, 404);

  const leader = await cluster.leader();
  const events = await fetch(`${instances.find(({ address }) => address !== leader.address)!.url}/a/tickets`);
  let streamed = '';
  const sink = new WritableStream<string>({ write: text => void (streamed += text) });
  events
    .body!.pipeThrough(new TextDecoderStream())
    .pipeTo(sink)
    .catch(() => {});
  const titles = (name: string): string[] => Array.from({ length: 6 }, (_, i) => `${name}${i}`);
  await Promise.all(
    names.map(async name => {
      for (const title of titles(name)) {
        await add(name, title);
        if (title === 'a2') instances.find(({ address }) => address === leader.address)!.child.signal('SIGKILL');
        await add(name, title);
      }
    }),
  );
  await send('/a/tickets', { method: 'POST', headers: { 'idempotency-key': 'a0' }, body: '{"title":"other"}' }, 422);
  const jobs = (name: string): Promise<{ run_at: number | null; attempts: number }[]> =>
    tenants.get(`tenant-${name}`).sql`SELECT run_at, attempts FROM job`;
  await until(async () => (await Promise.all(names.map(jobs))).flat().length === 0, 'all jobs are done', DEADLINE_MS);
  assert.deepEqual([...webhook.delivered.values()].sort(), names.flatMap(titles));
  await until(
    () => /"title":"a5","createdAt":"[^"]+Z","announcedAt":"/.test(streamed),
    'the stream is current',
    DEADLINE_MS,
  );
  assert.equal((await tenants.list('tenant-*')).length, names.length);

  // The retries of a failing job take almost 4 s. A worker that polled would query the idle tenant meanwhile.
  const idleCalls = async (): Promise<number | undefined> =>
    (await cluster.statementStatistics({ database: 'tenant-b', limit: 0 })).databases[0]?.calls;
  const isQuiet = async (): Promise<boolean> => {
    const before = await idleCalls();
    await add('a', `poison ${turn}`);
    await until(async () => (await jobs('a')).every(job => job.run_at === null), 'the job is given up', DEADLINE_MS);
    return (await idleCalls()) === before;
  };
  await until(isQuiet, 'an idle tenant gets no queries', DEADLINE_MS);
  assert.ok((await jobs('a'))[0]!.attempts >= 5);
});
