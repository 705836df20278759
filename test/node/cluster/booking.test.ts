/** The service in examples/booking: three instances start together, and restart one after the other while users book. */

import assert from 'node:assert/strict';
import { cpSync, mkdirSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { createSecret } from '../../../src/base/host/index.ts';
import { connect } from '../../../src/client/index.ts';
import { Child } from '../../support/child.ts';
import { withoutRestartWarnings } from '../../support/cluster/warnings.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const DEADLINE_MS = 60_000;
const USERS = 4;
const CENTS = 1250;
const SECRET = createSecret();

/** `embed` logs why its start takes longer than usual. */
const unexpectedLogOf = ({ stderr }: Child): string =>
  withoutRestartWarnings(stderr).replaceAll(/^time=\S+ level=warn name=dqlite-node msg="waiting .*\n/gm, '');

class Instance {
  readonly address: string;
  readonly url: string;
  /** Whether the load balancer sends requests here. */
  isBalanced = true;
  requests = 0;
  #child: Child | undefined = undefined;
  readonly #start: () => Child;

  constructor(scope: Scope, program: string, [address, port]: readonly [string, number], cluster: string) {
    const cwd = temporaryDirectory(scope);
    const node = { DQLITE_ADDRESS: address, DQLITE_JOIN: cluster, DQLITE_DIRECTORY: cwd, DQLITE_SECRET: SECRET };
    const env = { ...process.env, ...node, PORT: String(port), DRAIN_MS: '0', REPORT_CRON: '*/2 * * * * *' };
    this.address = address;
    this.url = `http://127.0.0.1:${port}`;
    this.#start = () => new Child(scope, process.execPath, [program], { cwd, env });
  }

  async start(): Promise<void> {
    this.#child = this.#start();
    const isReady = async (): Promise<boolean> => {
      assert.equal(unexpectedLogOf(this.#child!), '');
      return fetch(`${this.url}/health`).then(
        ({ ok }) => ok,
        () => false,
      );
    };
    await until(isReady, `${this.url} is ready`, DEADLINE_MS);
    this.isBalanced = true;
  }

  async stop(): Promise<void> {
    this.isBalanced = false;
    await until(() => this.requests === 0, 'its users have their answers', DEADLINE_MS);
    this.#child!.signal('SIGTERM');
    const end = await this.#child!.end(DEADLINE_MS);
    assert.deepEqual([end, unexpectedLogOf(this.#child!)], [{ code: 0, signal: null }, '']);
  }

  async ask<T>(to: string, init: RequestInit = {}): Promise<{ readonly body: T; readonly cookie: string }> {
    this.requests++;
    try {
      const response = await fetch(`${this.url}${to}`, init);
      const text = await response.text();
      assert.ok(response.ok, `${response.status} ${text}`);
      return { body: JSON.parse(text) as T, cookie: response.headers.get('set-cookie') ?? '' };
    } finally {
      this.requests--;
    }
  }
}

test('three instances accept each order exactly once, and restart without user-visible errors', async t => {
  const project = temporaryDirectory(t);
  mkdirSync(path.join(project, 'node_modules'));
  symlinkSync(ROOT, path.join(project, 'node_modules/dqlite-node'));
  cpSync(path.join(ROOT, 'examples/booking'), project, { recursive: true });
  const places: (readonly [string, number])[] = [];
  while (places.length < 3) places.push([`127.0.0.1:${await freePort()}`, await freePort()]);
  const cluster = places.map(([address]) => address).join();
  const instances = places.map(place => new Instance(t, path.join(project, 'service.mjs'), place, cluster));
  await Promise.all(instances.map(instance => instance.start()));

  let turn = 0;
  const next = (): Instance => {
    const balanced = instances.filter(({ isBalanced }) => isBalanced);
    return balanced[turn++ % balanced.length]!;
  };
  let booked = 0;
  let isOver = false;
  const errors: unknown[] = [];
  const book = async (guest: string): Promise<void> => {
    const seats: number[] = [];
    while (!isOver) {
      /** The browser sends each order twice, as if the first response had been lost. */
      const order = async <T>(to: string, what: object): Promise<{ readonly body: T; readonly cookie: string }> => {
        const headers = { 'idempotency-key': `${guest} ${seats.length}` };
        const init = { method: 'POST', headers, body: JSON.stringify(what) };
        const first = await next().ask<T>(to, init);
        assert.deepEqual((await next().ask<T>(to, init)).body, first.body);
        return first;
      };
      const { body, cookie } = await order<{ seat: number }>('/seats', { guest });
      seats.push(body.seat);
      const found = await next().ask<{ number: number }[]>(`/seats?guest=${guest}`, { headers: { cookie } });
      assert.deepEqual(
        found.body.map(({ number }) => number),
        seats,
      );
      await order('/payments', { seat: body.seat, cents: CENTS });
      booked++;
    }
  };
  const working = Promise.all(
    Array.from({ length: USERS }, (_, user) => book(`user${user}`).catch((error: unknown) => errors.push(error))),
  );
  const more = (): Promise<void> => {
    const wanted = booked + 2 * USERS;
    return until(() => booked >= wanted || errors.length > 0, 'more bookings', DEADLINE_MS);
  };
  for (const instance of instances) {
    const isHealthy = async (): Promise<boolean> =>
      (await instance.ask<{ isHealthy: boolean }>('/cluster')).body.isHealthy;
    await until(isHealthy, 'a healthy cluster', DEADLINE_MS);
    await more();
    await instance.stop();
    await more();
    await instance.start();
  }
  await more();
  isOver = true;
  await working;
  assert.deepEqual(errors, []);

  const db = await connect({ servers: places.map(([address]) => address), database: 'theatre.db', secret: SECRET });
  t.after(() => db.close({ timeoutMs: 100 }));
  const isDone = async (): Promise<boolean> =>
    (
      await db.sql`SELECT 1 FROM report WHERE NOT EXISTS (SELECT 1 FROM dqlite_job WHERE name = 'receipt' AND state <> 'origin')`
    ).length > 0;
  await until(isDone, 'a report, and all receipts', DEADLINE_MS);
  const facts = await db.sql`SELECT (SELECT count(*) FROM seat WHERE guest IS NOT NULL) AS seats,
    (SELECT sum(cents) FROM payment) AS cents, count(*) AS receipts, count(DISTINCT payment) AS paid FROM receipt`.first();
  assert.deepEqual(facts, { seats: booked, cents: booked * CENTS, receipts: booked, paid: booked });
});
