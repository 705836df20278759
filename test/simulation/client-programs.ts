/** Random programs of client calls inside each other, for tests of the pool. Each call checks that it got its own response. */

import assert from 'node:assert/strict';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import type { Client, Transaction } from '../../src/client/index.ts';
import type { World } from './world.ts';

/** Single reads and row loops use the same SQL, because the client remembers how a statement behaved. */
const ROWS = 'WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT ?) SELECT ? AS id, i, zeroblob(?) FROM c';
const INSERT = 'INSERT INTO t VALUES (?)';
/** More than the client buffers, so that the loop keeps its connection. */
const LARGE = { rowCount: 9, rowBytes: 100_000 };
const SMALL = { rowCount: 2, rowBytes: 1 };

/** The body of `smallLoop` runs for each row, and that of the others for the first. `leftLoop` then ends with `break`. */
const LOOPS = ['smallLoop', 'largeLoop', 'leftLoop'] as const;
/** These can run without the write lock. */
const UNLOCKED_SCOPES = ['deferred', 'concurrent', 'reserve', 'smallLoop', 'largeLoop', 'leftLoop'] as const;
/** These can run their body under the write lock, whatever it does. `manual` is BEGIN IMMEDIATE on a reserved connection. */
const LOCKING_SCOPES = ['immediate', 'lazy', 'manual', 'retried', 'once'] as const;
type Scope = (typeof UNLOCKED_SCOPES | typeof LOCKING_SCOPES)[number] | 'lock';

/** `txRead` and `txWrite` use the enclosing scope's connection. The other calls need one from the pool. A number is a pause. */
export type Step =
  | number
  | 'read'
  | 'write'
  | 'batch'
  | 'token'
  | 'txRead'
  | 'txWrite'
  | { readonly all: Step[] }
  | { readonly scope: Scope; readonly body: Step[] };

const isIn = (scopes: readonly Scope[], scope: Scope): boolean => scopes.includes(scope);

/** Under the lock, a call that needs the lock could never complete, so none is generated. */
export function randomCall(random: SeededRandom, depth = 0, isLocked = false): Step {
  if (depth === 2 || random.chance(depth === 0 ? 0.2 : 0.4))
    return random.pick(isLocked ? (['read', 'token'] as const) : (['read', 'token', 'write', 'batch'] as const));
  const scope = random.pick<Scope>(isLocked ? UNLOCKED_SCOPES : [...UNLOCKED_SCOPES, ...LOCKING_SCOPES, 'lock']);
  const hasConnection = scope !== 'lock' && !isIn(LOOPS, scope);
  const writes = scope === 'lazy' || (!isLocked && hasConnection && random.chance(0.5));
  const holdsLock = isLocked || isIn(LOCKING_SCOPES, scope) || (writes && scope === 'deferred');
  const nested = (): Step => randomCall(random, depth + 1, holdsLock);
  const steps = [
    () => 'txRead' as const,
    () => random.pick([1, 10, 60]),
    nested,
    () => ({ all: ['txRead' as const, nested()] }),
    () => ({ all: [nested(), nested()] }),
  ];
  const body = Array.from({ length: random.below(depth === 0 ? 4 : 2) }, (): Step => random.pick(steps)());
  return { scope, body: [writes ? 'txWrite' : 'txRead', ...body] };
}

/** Idempotency keys must differ between the runs on one database. */
let lastId = 0;

/** Runs steps on one client, whose database needs a table `t (x)`. A wrong response rejects with an AssertionError. */
export class ProgramRun {
  readonly #world: World;
  readonly #db: Client;
  readonly #pace: number;
  peakConnections = 0;

  /** `pace` is a factor on the pauses. */
  constructor(world: World, db: Client, pace = 1) {
    this.#world = world;
    this.#db = db;
    this.#pace = pace;
  }

  async pause(ms: number): Promise<void> {
    if (ms > 0) await this.#world.sleep(ms);
  }

  async step(step: Step, tx?: Transaction, depth = 0): Promise<unknown> {
    const db = this.#db;
    this.peakConnections = Math.max(this.peakConnections, db.pool.busy + db.pool.idle + db.pool.opening);
    if (typeof step === 'number') return this.pause(step * this.#pace);
    if (step === 'read') return read(db);
    if (step === 'write') return write(db);
    if (step === 'batch') return db.batch([{ sql: INSERT, parameters: [0] }]);
    if (step === 'token') return db.token();
    if (step === 'txRead') return tx && read(tx);
    if (step === 'txWrite') return write(tx!);
    if ('all' in step) return Promise.all(step.all.map(part => this.step(part, tx, depth)));
    return this.#runScope(step.scope, depth, async inner => {
      for (const part of step.body) await this.step(part, inner, depth + 1);
    });
  }

  async #runScope(scope: Scope, depth: number, runBody: (tx?: Transaction) => Promise<void>): Promise<unknown> {
    const db = this.#db;
    switch (scope) {
      case 'smallLoop':
      case 'largeLoop':
      case 'leftLoop':
        return loop(db, scope, runBody);
      case 'reserve':
      case 'manual': {
        await using connection = await db.reserve();
        if (scope === 'manual') await connection.exec('BEGIN IMMEDIATE');
        await runBody(connection);
        return scope === 'manual' && (await connection.exec('COMMIT'));
      }
      case 'retried':
        return db.transaction(runBody, { retries: 3 });
      case 'once':
        return db.once(`key-${++lastId}`, runBody);
      case 'lock':
        return db.lock(`lock-${depth}`, () => runBody());
      default:
        return db.transaction(runBody, { mode: scope });
    }
  }
}

async function read(db: Client | Transaction): Promise<void> {
  const id = ++lastId;
  const rows = await db.query(ROWS, [1, id, 0]);
  assert.deepEqual(
    rows.map(row => row['id']),
    [id],
  );
}

async function write(db: Client | Transaction): Promise<void> {
  const id = ++lastId;
  assert.deepEqual(await db.query(`${INSERT} RETURNING x`, [id]), [{ x: id }]);
}

async function loop(db: Client, kind: (typeof LOOPS)[number], runBody: () => Promise<void>): Promise<void> {
  const id = ++lastId;
  const { rowCount, rowBytes } = kind === 'smallLoop' ? SMALL : LARGE;
  let count = 0;
  for await (const row of db.query(ROWS, [rowCount, id, rowBytes])) {
    assert.deepEqual([row['id'], row['i']], [id, ++count]);
    if (count === 1 || kind === 'smallLoop') await runBody();
    if (kind === 'leftLoop') return;
  }
  assert.equal(count, rowCount);
}
