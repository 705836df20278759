/**
 * Previews a restore, an undo or a revert, and confirms it while other clients write, hold the lock beyond the timeouts, and
 * replace rows with as many others. No preview contains these writes, so each one that was acknowledged must survive.
 */

import assert from 'node:assert/strict';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import type { Client } from '../../../src/client/index.ts';

/** `revert` addresses the accident's entry, and the others the state before it. */
export interface Request {
  readonly revert?: true;
  readonly tables?: readonly string[];
  readonly missing?: true;
  readonly merge?: true;
  readonly allOrNothing?: false;
}

export type Outcome = 'committed' | 'refused' | 'unknown';

/** A database after an accident. `preview` resolves with the function that confirms. */
export interface Accident {
  readonly db: Client;
  preview(request: Request): Promise<() => Promise<Outcome>>;
  close(): Promise<void>;
}

/** A cluster, and one interface to undo. */
export interface Stage {
  /** A client of another database, which is written during each confirmation. */
  readonly neighbor: Client;
  readonly lockTimeoutMs: number;
  /** About how long a confirmation takes. */
  readonly durationMs: number;
  /** Runs both scripts in a new database. */
  play(setup: string, accident: string): Promise<Accident>;
  pause(ms: number): Promise<void>;
  /** Resolves when the cluster has recovered. */
  failOver(): Promise<void>;
}

interface LaterWrite {
  readonly sql: string;
  /** A condition that only this write makes true, whether it runs before or after the restore. */
  readonly effect: string;
}

const TABLE = '(id INTEGER PRIMARY KEY, v)';
const SETUP = `CREATE TABLE item ${TABLE}; CREATE TABLE orders ${TABLE};
  INSERT INTO item VALUES (1, 'old'), (2, 'old'), (3, 'old'), (4, 'old'), (5, 'old')`;
const ROW_ACCIDENT = `DELETE FROM item WHERE id < 3; UPDATE item SET v = 'bad' WHERE id = 3;
  INSERT INTO item VALUES (101, 'newer'), (102, 'newer')`;
const SCHEMA_ACCIDENT = `CREATE TABLE fresh ${TABLE}; INSERT INTO fresh VALUES (1, 'newer');
  CREATE VIEW latest AS SELECT 'newer' AS v; PRAGMA user_version = 1`;
/** SQL cannot restore this index, so only an upload restores its database. */
const SEARCH = "CREATE VIRTUAL TABLE search USING fts5(body, content=''); INSERT INTO search VALUES ('old')";

const put = (table: string, id: number): LaterWrite => ({
  sql: `CREATE TABLE IF NOT EXISTS ${table} ${TABLE}; REPLACE INTO ${table} VALUES (${id}, 'later')`,
  effect: `(SELECT v = 'later' FROM ${table} WHERE id = ${id})`,
});

const ROW_WRITES: readonly LaterWrite[] = [
  put('orders', 1),
  put('item', 201),
  // The others leave the counts of the preview as they are.
  put('item', 3),
  put('item', 102),
  { ...put('item', 103), sql: `DELETE FROM item WHERE id = 101; ${put('item', 103).sql}` },
  {
    sql: "REPLACE INTO item VALUES (1, 'old'); DELETE FROM item WHERE id = 5",
    effect: 'NOT EXISTS (SELECT 1 FROM item WHERE id = 5)',
  },
];
const SCHEMA_WRITES: readonly LaterWrite[] = [
  put('fresh', 1),
  { sql: 'PRAGMA user_version = 2', effect: '(SELECT user_version = 2 FROM pragma_user_version)' },
  {
    sql: "DROP VIEW IF EXISTS latest; CREATE VIEW latest AS SELECT 'later' AS v",
    effect: "(SELECT v = 'later' FROM latest)",
  },
];
const SEARCH_WRITE: LaterWrite = {
  sql: "INSERT INTO search VALUES ('later')",
  effect: "EXISTS (SELECT 1 FROM search('later'))",
};

interface Scenario {
  readonly setup?: string;
  readonly accident: string;
  readonly requests: readonly Request[];
  readonly writes: readonly LaterWrite[];
}

const SCENARIOS: Readonly<Record<string, Scenario>> = {
  restore: {
    accident: ROW_ACCIDENT,
    requests: [{}, { tables: ['item'] }, { tables: ['item'], missing: true }],
    writes: ROW_WRITES,
  },
  revert: {
    accident: ROW_ACCIDENT,
    requests: [{ revert: true }, { revert: true, merge: true, allOrNothing: false }],
    writes: ROW_WRITES,
  },
  migration: { accident: `${ROW_ACCIDENT}; ${SCHEMA_ACCIDENT}`, requests: [{}], writes: SCHEMA_WRITES },
  alteration: {
    accident: `${ROW_ACCIDENT}; CREATE TABLE copy AS SELECT * FROM item; DROP TABLE item;
      CREATE TABLE item (id INTEGER PRIMARY KEY, v NOT NULL); INSERT INTO item SELECT * FROM copy`,
    requests: [{}, { tables: ['item'] }],
    writes: ROW_WRITES,
  },
  search: {
    setup: SEARCH,
    accident: `${ROW_ACCIDENT}; INSERT INTO search VALUES ('newer')`,
    requests: [{}],
    writes: [SEARCH_WRITE, put('orders', 1)],
  },
  deletion: { accident: 'PRAGMA delete_database', requests: [{}], writes: [put('fresh', 1)] },
};

export function outcomeOf(error: unknown): Outcome {
  if (!(error instanceof DqliteError)) throw error;
  return error.committed === 'unknown' ? 'unknown' : 'refused';
}

/** Plays one round, and returns its scenario and outcome. */
export async function confirmAmidWrites(stage: Stage, random: SeededRandom): Promise<`${string} ${Outcome}`> {
  const name = random.pick(Object.keys(SCENARIOS));
  const { setup = '', accident, requests, writes } = SCENARIOS[name]!;
  const request = random.pick(requests);
  const later = [...new Set(Array.from({ length: random.pick([0, 1, 1, 1, 2]) }, () => random.pick(writes)))];
  const failsOver = random.chance(0.3);
  const what = `${name} ${JSON.stringify(request)}${failsOver ? ' with a failover' : ''}`;
  const scene = await stage.play(`${SETUP}; ${setup}`, `BEGIN IMMEDIATE; ${accident}; COMMIT`);
  const { db } = scene;
  const confirm = await scene.preview(request);

  const soon = (): Promise<void> => stage.pause(random.float() * stage.durationMs);
  const others: Promise<void>[] = [];
  for (const { sql } of later) {
    const timing = random.pick(['before', 'during', 'during', 'holding']);
    const holdMs = timing === 'holding' ? random.float() * 3 * stage.lockTimeoutMs : 0;
    if (timing === 'before') await write(stage, db, sql, 0);
    else if (timing === 'during') others.push(soon().then(() => write(stage, db, sql, 0)));
    else await new Promise<void>(onLock => void others.push(write(stage, db, sql, holdMs, onLock)));
  }
  if (failsOver) others.push(soon().then(() => stage.failOver()));
  const confirmed = new AbortController();
  others.push(keepWriting(stage, confirmed.signal));
  const outcome = await confirm().finally(() => confirmed.abort());
  await Promise.all(others);

  for (const { sql, effect } of later)
    assert.ok(await holds(stage, db, effect), `${what} (${outcome}) has discarded the later write: ${sql}`);
  const isRestored = await holds(stage, db, 'EXISTS (SELECT 1 FROM item WHERE id = 2)');
  if (outcome !== 'unknown') assert.equal(isRestored, outcome === 'committed', `${what} was reported as ${outcome}`);
  if (later.length === 0 && !failsOver) assert.equal(outcome, 'committed', `${what}, although nothing has changed`);
  await scene.close();
  return `${name} ${outcome}`;
}

async function untilAcknowledged<Result>(stage: Stage, work: () => Promise<Result>): Promise<Result> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof DqliteError) || attempt === 100) throw error;
    }
    await stage.pause(stage.lockTimeoutMs / 4);
  }
}

function write(stage: Stage, db: Client, sql: string, holdMs: number, onLock = (): void => {}): Promise<void> {
  const stepMs = stage.lockTimeoutMs / 4;
  return untilAcknowledged(stage, () =>
    db.transaction(async tx => {
      await tx.exec(sql);
      onLock();
      for (let heldMs = 0; heldMs < holdMs; heldMs += stepMs) {
        await stage.pause(stepMs);
        await tx.query('SELECT 1 FROM sqlite_schema');
      }
    }),
  );
}

async function keepWriting(stage: Stage, signal: AbortSignal): Promise<void> {
  for (let count = 0; count < 40 && !signal.aborted; count++) {
    await write(stage, stage.neighbor, 'CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)', 0);
    await stage.pause(stage.durationMs / 20);
  }
}

function holds(stage: Stage, db: Client, condition: string): Promise<boolean> {
  return untilAcknowledged(stage, () =>
    db.query(`SELECT 1 WHERE ${condition}`).then(
      rows => rows.length > 0,
      (error: unknown) => {
        if (error instanceof DqliteError && error.message.startsWith('no such table')) return false;
        throw error;
      },
    ),
  );
}
