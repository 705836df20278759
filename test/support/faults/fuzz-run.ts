/**
 * Runs hostile clients against a node, while a well-behaved client must be unaffected. The hostile clients must leak no
 * connection, lock, statement, page version, temporary file or memory.
 */

import assert from 'node:assert/strict';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { SQLITE_INTERRUPT } from '../../../src/base/lib/sqlite-codes.ts';
import { Failure, requests, type Connection } from '../client/connection.ts';
import { attack } from './fuzzer.ts';
import { NODE_ID, smallLimits, TestNode } from '../cluster/node.ts';
import { until } from '../wait.ts';

const MIB = 2 ** 20;
const CLIENTS_PER_ROUND = 40;
const AT_ONCE = 12;
/** Rounds until everything has been used once and memory use is stable. */
const WARM_UP_ROUNDS = 3;
/** How much the JavaScript heap and external buffers may grow after the warm-up. */
const MAX_GROWTH = 32 * MIB;
/** The database of the well-behaved client. */
const CONTROL = 'control';
/** Short: endless statements are frequent here. */
const MAX_STEP_MS = 50;
/** The node also cancels a short statement if it gets no CPU time for `MAX_STEP_MS`. */
const MAX_ATTEMPTS = 20;
/** Longer than a member may take to catch up. A well-behaved client that waits this long for a response counts as blocked. */
const DEADLINE_MS = 60_000;

/** A leader with lower limits declines every grant. */
const GRANTING_LIMITS = {
  ...smallLimits,
  maxStepMs: 2 * MAX_STEP_MS,
  sqlite: { ...smallLimits.sqlite, heapBytes: 64 * MIB, cacheKib: 1024 },
};

export interface FuzzReport {
  readonly rounds: number;
  readonly clients: number;
  readonly sentBytes: number;
  readonly receivedBytes: number;
  readonly controlRequests: number;
  readonly maxLatencyMs: number;
  readonly growthBytes: number;
  readonly sqliteHeapBytes: number;
}

/** Retries if the time limit canceled the statement, in which case it had no effect. */
async function repeated<T>(ask: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await ask();
    } catch (error) {
      const isPause = error instanceof Failure && error.code === SQLITE_INTERRUPT;
      if (!isPause || attempt === MAX_ATTEMPTS) throw error;
    }
  }
}

/** Reads and writes continuously, and verifies the results. */
class Control {
  requests = 0;
  maxLatencyMs = 0;
  #stopping = false;
  readonly #connection: Connection;
  readonly #statement: number;
  #rows = 0;

  private constructor(connection: Connection, statement: number) {
    this.#connection = connection;
    this.#statement = statement;
  }

  static async start(node: TestNode): Promise<Control> {
    const connection = await node.connect(CONTROL, { deadlineMs: DEADLINE_MS });
    await repeated(() => connection.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)'));
    const { statement } = await repeated(() => connection.prepare('SELECT v FROM t WHERE id = ?'));
    return new Control(connection, statement);
  }

  async run(): Promise<void> {
    const connection = this.#connection;
    while (!this.#stopping) {
      const id = ++this.#rows;
      const written = await this.#ask(() => connection.exec('INSERT INTO t VALUES (?, ?)', id, `row ${id}`));
      assert.deepEqual(written, { lastInsertId: id, changes: 1 });
      const { rows } = await this.#ask(() => connection.queryPrepared(this.#statement, id));
      assert.deepEqual(rows, [[{ type: 3, value: `row ${id}` }]]);
      assert.equal(await this.#ask(() => connection.value('SELECT count(*) FROM t')), id);
      if (id % 10 === 0) assert.equal(await this.#ask(() => this.#deleteForNow()), 0);
      if (id === 300) {
        assert.equal((await this.#ask(() => connection.exec('DELETE FROM t'))).changes, id);
        this.#rows = 0;
      }
    }
  }

  stop(): void {
    this.#stopping = true;
  }

  close(): void {
    this.#connection.close();
  }

  /** Deletes all rows in a transaction and rolls it back. Returns the row count seen after the delete. */
  async #deleteForNow(): Promise<unknown> {
    const connection = this.#connection;
    await connection.exec('BEGIN');
    try {
      await connection.exec('DELETE FROM t');
      return await connection.value('SELECT count(*) FROM t');
    } finally {
      await connection.exec('ROLLBACK');
    }
  }

  async #ask<T>(ask: () => Promise<T>): Promise<T> {
    const startMs = performance.now();
    const answer = await repeated(ask);
    this.requests++;
    this.maxLatencyMs = Math.max(this.maxLatencyMs, performance.now() - startMs);
    return answer;
  }
}

/** Bytes that JavaScript holds. */
function memoryBytes(): number {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  collect();
  collect();
  const { heapUsed, arrayBuffers, external } = process.memoryUsage();
  return heapUsed + Math.max(arrayBuffers, external);
}

/**
 * Deletes all members and databases of the hostile clients. Anything that remains is a leak. A request to promote a member to
 * voter stays pending for as long as the member may take to catch up.
 */
async function clean(node: TestNode): Promise<void> {
  const strangers = node.node.configuration.servers.filter(({ id }) => id !== NODE_ID);
  await node.connectionCount(1, DEADLINE_MS); // the good client's
  for (const { id } of strangers) {
    const janitor = await node.raw();
    await janitor.call({ kind: 'remove', id });
    janitor.close();
    await node.connectionCount(1);
  }
  for (const key of [...node.engine.databases.keys()]) {
    if (key === CONTROL) continue;
    const janitor = await node.raw();
    await janitor.open(Buffer.from(key, 'latin1'));
    await repeated(async () => {
      await janitor.call(requests.execSql('BEGIN IMMEDIATE'));
      try {
        await janitor.call(requests.execSql('PRAGMA delete_database'));
      } catch (error) {
        await janitor.call(requests.execSql('ROLLBACK'));
        throw error;
      }
      await janitor.call(requests.execSql('COMMIT'));
    });
    janitor.close();
    await node.connectionCount(1);
  }
}

async function round(
  node: TestNode,
  seed: number,
  counts: { sent: number; received: number },
  hasGrants: boolean,
): Promise<void> {
  const random = new SeededRandom(seed);
  const seeds = Array.from({ length: CLIENTS_PER_ROUND }, () => random.uint32());
  const worker = async (): Promise<void> => {
    for (let next = seeds.pop(); next !== undefined; next = seeds.pop()) {
      const { sent, received } = await attack(node.address, new SeededRandom(next), hasGrants);
      counts.sent += sent;
      counts.received += received;
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, worker));
  await clean(node);
}

/**
 * Runs a round for each seed, then for further seeds from `next` until time runs out. An error names the seed, or all seeds if
 * there is a leak after the last round. With `hasGrants`, the hostile clients mostly send the requests of lock grants.
 */
export async function fuzz(
  seeds: readonly number[],
  next: number | undefined,
  seconds: number,
  hasGrants = false,
): Promise<FuzzReport> {
  const limits = hasGrants ? GRANTING_LIMITS : { ...smallLimits, maxStepMs: MAX_STEP_MS };
  const node = await TestNode.start({ engine: { ...limits, busyTimeoutMs: 200 } });
  const endMs = performance.now() + seconds * 1000;
  const done: number[] = [];
  let what = 'before the first round';
  try {
    const control = await Control.start(node);
    const controlled = control.run();
    controlled.catch(() => {}); // looked at in the end
    const counts = { sent: 0, received: 0 };
    const plan = [...seeds];
    let baseline = 0;
    let fresh = next;
    for (;;) {
      let seed = plan.shift();
      if (seed === undefined && fresh !== undefined && performance.now() < endMs) seed = fresh++;
      if (seed === undefined) break;
      what = `SEED=${seed} (round ${done.length})`;
      await Promise.race([round(node, seed, counts, hasGrants), controlled]);
      done.push(seed);
      if (done.length === WARM_UP_ROUNDS) baseline = memoryBytes();
    }
    what = `after the seeds ${done.join(', ')}`;
    control.stop();
    await controlled;
    const growthBytes = baseline === 0 ? 0 : memoryBytes() - baseline;
    const { sqliteHeapBytes } = node.node.metrics();
    control.close();
    // A snapshot that is being written keeps deleted databases until it is done.
    await until(() => node.node.metrics().databases === 1, 'an end of the databases of hostile clients', DEADLINE_MS);
    assert.ok(growthBytes < MAX_GROWTH, `${growthBytes} bytes more than after ${WARM_UP_ROUNDS} rounds`);
    assert.ok(sqliteHeapBytes <= limits.sqlite.heapBytes + 32 * MIB, `${sqliteHeapBytes} bytes of SQLite's heap`);
    await node.close();
    return {
      rounds: done.length,
      clients: done.length * CLIENTS_PER_ROUND,
      sentBytes: counts.sent,
      receivedBytes: counts.received,
      controlRequests: control.requests,
      maxLatencyMs: control.maxLatencyMs,
      growthBytes,
      sqliteHeapBytes,
    };
  } catch (error) {
    await node.node.close(); // what is wrong is known: it need not be quiet too
    throw new Error(`${what}: ${error instanceof Error ? error.message : String(error)}`, { cause: error });
  }
}

export function describeRun(report: FuzzReport): string {
  const mib = (bytes: number): string => (bytes / MIB).toFixed(1);
  return (
    `${report.rounds} rounds, ${report.clients} hostile clients, ${mib(report.sentBytes)} MiB sent, ` +
    `${mib(report.receivedBytes)} MiB answered; good client: ${report.controlRequests} requests, longest ` +
    `${Math.round(report.maxLatencyMs)} ms; ${mib(report.growthBytes)} MiB more in JavaScript, ` +
    `${mib(report.sqliteHeapBytes)} MiB heap of SQLite`
  );
}
