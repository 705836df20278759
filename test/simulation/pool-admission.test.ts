/**
 * Runs random programs of nested calls on small pools, in simulated time. The reference is the client of 0.14.1, which holds back
 * only immediate transactions (design rules, "Pool admission").
 */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { messageOf } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Client } from '../../src/client/client.ts';
import type { Transaction } from '../../src/client/index.ts';
import { releaseFolder, releaseOf } from '../support/builds/earlier-versions.ts';
import { repetitions } from '../support/gate.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { LockWorld } from './lock-world.ts';

const referenceFile = path.join(releaseFolder(releaseOf('0.14.1')), 'dist/src/client/client.js');
const { Client: Reference } = (await import(pathToFileURL(referenceFile).href)) as { Client: typeof Client };

const PROGRAMS_PER_SEED = 10;

/** `pace` is a factor on a program's pauses, and `delaysMs` delays the start of its groups of callers. */
interface Timing {
  readonly pace: number;
  readonly delaysMs: readonly number[];
}

const TIMINGS: readonly Timing[] = [1, 0.3, 3, 0].map(pace => ({ pace, delaysMs: [] }));
/** With any pool, some programs deadlock only at certain timings. The reference must not complete one by such luck. */
const REFERENCE_TIMINGS = TIMINGS.flatMap(({ pace }) => [
  { pace, delaysMs: [] },
  ...[2, 10, 40].flatMap(ms => [[ms], [0, ms], [0, 0, ms]].map(delaysMs => ({ pace, delaysMs }))),
]);
const DEFAULT_TIMEOUTS = {};
const INSERT = 'INSERT INTO t VALUES (1)';
const READ = 'SELECT x FROM constant';
/** More rows than the client buffers, so that a stream keeps its connection. */
const LONG_READ = 'WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT 9) SELECT zeroblob(100000) FROM c';

const SCOPES = ['immediate', 'lazy', 'deferred', 'concurrent', 'reserve', 'stream'] as const;
type Scope = (typeof SCOPES)[number];
/** `txRead` and `txWrite` use the enclosing scope's connection. The other calls need one from the pool. A number is a pause. */
type Step =
  | number
  | 'read'
  | 'write'
  | 'batch'
  | 'token'
  | 'txRead'
  | 'txWrite'
  | { readonly all: Step[] }
  | { readonly scope: Scope; readonly body: Step[] };

interface Program {
  readonly maxConnections: number;
  /** How long another client holds the write lock at the start. */
  readonly lockedMs: number;
  readonly callers: readonly { readonly count: number; readonly intervalMs: number; readonly step: Step }[];
}

/** Under the lock, a call that needs the lock could never complete, so none is generated. */
function randomCall(random: SeededRandom, depth: number, isLocked: boolean): Step {
  if (depth === 2 || random.chance(depth === 0 ? 0.2 : 0.4))
    return random.pick(isLocked ? (['read', 'token'] as const) : (['read', 'token', 'write', 'batch'] as const));
  const scope = random.pick(isLocked ? SCOPES.slice(2) : SCOPES);
  const takesLock = scope === 'immediate' || scope === 'lazy';
  const writes = scope === 'lazy' || (!isLocked && scope !== 'stream' && random.chance(0.5));
  const holdsLock = isLocked || takesLock || (writes && scope === 'deferred');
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

function randomProgram(random: SeededRandom): Program {
  const callers = Array.from({ length: 1 + random.below(3) }, () => ({
    count: random.pick([1, 1, 2, 5, 12]),
    intervalMs: random.pick([0, 0, 3, 20]),
    step: randomCall(random, 0, false),
  }));
  return { maxConnections: random.pick([1, 2, 2, 3, 3, 4, 5, 10]), lockedMs: random.pick([0, 0, 700]), callers };
}

class Run {
  readonly #world: LockWorld;
  readonly #db: Client;
  readonly #pace: number;
  peakConnections = 0;

  constructor(world: LockWorld, db: Client, pace: number) {
    this.#world = world;
    this.#db = db;
    this.#pace = pace;
  }

  async pause(ms: number): Promise<void> {
    if (ms > 0) await this.#world.sleep(ms);
  }

  async step(step: Step, tx?: Transaction): Promise<unknown> {
    const db = this.#db;
    this.peakConnections = Math.max(this.peakConnections, db.pool.busy + db.pool.idle + db.pool.opening);
    if (typeof step === 'number') return this.pause(step * this.#pace);
    if (step === 'read') return db.query(READ);
    if (step === 'write') return db.exec(INSERT);
    if (step === 'batch') return db.batch([{ sql: 'INSERT INTO t VALUES (?)', parameters: [1] }]);
    if (step === 'token') return db.token();
    if (step === 'txRead') return tx?.query(READ);
    if (step === 'txWrite') return tx!.exec(INSERT);
    if ('all' in step) return Promise.all(step.all.map(part => this.step(part, tx)));
    const runBody = async (inner?: Transaction): Promise<void> => {
      for (const part of step.body) await this.step(part, inner);
    };
    if (step.scope === 'stream') {
      for await (const _ of db.query(LONG_READ)) return await runBody();
    } else if (step.scope === 'reserve') {
      await using connection = await db.reserve();
      await runBody(connection);
    } else {
      await db.transaction(runBody, { mode: step.scope });
    }
    return undefined;
  }
}

/** Returns the first error of the program, or undefined if it completes. */
async function failureOf(
  world: LockWorld,
  operator: Client,
  release: typeof Client,
  program: Program,
  { pace, delaysMs }: Timing,
) {
  const { maxConnections, lockedMs, callers } = program;
  const db = await world.client({ maxConnections }, release);
  const run = new Run(world, db, pace);
  const start = () =>
    callers.flatMap(({ count, intervalMs, step }, group) =>
      Array.from({ length: count }, (_, i) =>
        run.pause((delaysMs[group] ?? 0) + i * intervalMs * pace).then(() => run.step(step)),
      ),
    );
  const [error] = await world.behindLock(operator, lockedMs, start);
  await db.close();
  assert.ok(run.peakConnections <= maxConnections, `${run.peakConnections} connections: ${JSON.stringify(program)}`);
  return error && messageOf(error);
}

async function firstFailure(world: LockWorld, operator: Client, release: typeof Client, program: Program) {
  for (const timing of release === Reference ? REFERENCE_TIMINGS : TIMINGS) {
    const failure = await failureOf(world, operator, release, program, timing);
    if (failure !== undefined) return `${failure} (pace ${timing.pace})`;
  }
  return undefined;
}

test('a program that 0.14.1 completes still completes, within the limit', async () => {
  const tested = seeds(repetitions(30, { gate: 6 }));
  let completed = 0;
  for (const seed of tested) {
    const random = randomStreamFor(seed, 'programs');
    await LockWorld.run(async (world, operator) => {
      await operator.exec('CREATE TABLE constant (x); INSERT INTO constant VALUES (1)');
      for (let i = 0; i < PROGRAMS_PER_SEED; i++) {
        const program = randomProgram(random);
        const failure = await firstFailure(world, operator, Client, program);
        if (failure === undefined) completed++;
        else if ((await firstFailure(world, operator, Reference, program)) === undefined)
          assert.fail(`seed ${seed}: ${failure}: ${JSON.stringify(program)}`);
      }
    }, DEFAULT_TIMEOUTS);
  }
  if (USES_DEFAULT_SEEDS) assert.ok(completed > (tested.length * PROGRAMS_PER_SEED) / 2, `${completed} completed`);
});
