/**
 * The routes of the differential test. A route is an API, and thresholds that force its statements onto certain
 * execution paths. For example, statements move to a runner never, always, or after they start.
 *
 * - The routes with `PAGED` keep the database in the page file. Transactions spill above 4 pages, and a snapshot evicts
 *   the changed pages every 5 entries. The `prefetch` routes also force background fetches.
 * - `lazy` lets another client write just before a lazy transaction's first statement.
 * - `live` repeats each read as a live query.
 * - `cluster` has three nodes, multiplexed clients and page deltas.
 * - `sequences` uses `optimistic: true`, and runs every eligible INSERT with ids from its sequence. It leaves no gaps,
 *   so `npm run sim -- --kind optimistic` covers those.
 * - `sqlite3` and `libsql` use the APIs of those packages. `libsql` runs in a secondary process. Its second client is a
 *   thread of the same machine, so local reads must see that client's commits at once.
 * - `moved-transactions`, `optimistic-moved` and `sequences-moved` move transactions to a runner at every third
 *   statement, and back at every eighth.
 * - `separate-entries` and `cluster` give every transaction of two or more rows a separate log entry.
 * - The `early-responses` routes hold back another client's commit while a transaction gets the lock. A response that
 *   arrives meanwhile must be SQLite's response both with and without that write, and a third client must read the
 *   write.
 * - The `granted` routes call `transaction()` of an embedded client, so each transaction begins in the client's thread.
 *   In `granted` itself, half of them get the lock as in `early-responses`. `granted-runners` replays on a runner.
 * - `sync-partial-mirror` runs in a secondary process whose mirror caches 3 pages.
 */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { administer, connect } from '../../src/client/index.ts';
import { isDqliteNode, LeaderAccess, uploadChunk } from '../../src/client/internal.ts';
import { buildIndexes } from '../../src/client/migrations/online.ts';
import { TRANSACTION_MOVE_FACTOR } from '../../src/core/engine/options.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { Node, type NodeOptions } from '../../src/node/index.ts';
import { PAGE_SIZE } from '../../src/core/pages/index.ts';
import Database from '../../src/drivers/sync/index.ts';
import { Database as Libsql } from '../../src/drivers/sync/libsql/index.ts';
import sqlite3 from '../../src/drivers/sync/sqlite3/index.ts';
import type { ReadMode } from '../../src/drivers/sync/replicated/options.ts';
import { exportDatabase } from '../../src/recovery/index.ts';
import type { Patch } from '../support/builds/patched-build.ts';
import { freePort } from '../support/ports.ts';
import { Placements } from '../support/cluster/placements.ts';
import { serve } from '../support/cluster/serve.ts';
import type { Scope } from '../support/temporary.ts';
import { Connection } from '../support/client/connection.ts';
import { until } from '../support/wait.ts';
import { CommitGate } from './commit-gate.ts';
import type { Stage } from './play.ts';
import { startSibling } from './sibling.ts';
import {
  callbackSubject,
  clientSubject,
  httpSubject,
  liveSubject,
  sqlite3Subject,
  syncSubject,
  type Subject,
} from './subjects.ts';

type Engine = NonNullable<NodeOptions['engine']>;

/** No statement moves to a runner, however busy the machine is. */
const INLINE: Engine = { maxFastMs: 60_000, maxFastWriteMs: 60_000, maxStepMs: 0 };
/** Every statement that can move to a runner does, and has its journals and other temporary files on disk. */
const RUNNERS: Engine = { maxFastMs: 0, maxFastWriteMs: 0, maxStepMs: 0, tempSpillBytes: 0 };
/** Statements start on the main thread, and are interrupted at SQLite's first clock check. */
const HANDOVER: Engine = { maxFastMs: 1, maxFastWriteMs: 1, maxStepMs: 0 };
const READ_HANDOVER: Engine = { ...INLINE, maxFastMs: 1 };

/**
 * Pages are evicted to the page file every few entries, and larger transactions spill. With so small a cache, SQLite
 * also reads spilled pages back.
 */
const PAGED: Engine = {
  flushBytes: 4 * PAGE_SIZE,
  spillBytes: 4 * PAGE_SIZE,
  cacheBytes: 2 * PAGE_SIZE,
  sqlite: { cacheKib: 16 },
};
const snapshotsOf = ({ flushBytes }: Engine): Pick<NodeOptions, 'snapshotThreshold'> =>
  flushBytes === undefined ? {} : { snapshotThreshold: 5 };

/**
 * Options take whole milliseconds. This makes a limit of 1 ms expire immediately, even where a transaction multiplies it.
 * The limit is negative, because a positive one is extended until the thread's coarse CPU clock advances.
 */
const NO_TIME: Patch = {
  file: 'core/sqlite/sqlite',
  find: 'this.#currentLimitMs = ms;',
  replace: `if (ms === 1 || ms === ${TRANSACTION_MOVE_FACTOR}) ms = -1e-6; this.#currentLimitMs = ms;`,
};

/** Most transactions get a separate log entry. */
const FEW_ROWS: Patch = {
  file: 'core/engine/options',
  find: 'SEPARATE_ENTRY_ROWS = 20',
  replace: 'SEPARATE_ENTRY_ROWS = 2',
};

/** Transactions move to a runner at every third statement that could be slow, and return at every eighth there. Their records have many batches. */
const MOVES: readonly Patch[] = [
  {
    file: 'core/engine/session/moved-write',
    find: 'return isLarge ?',
    replace: 'if ((mainThreadMs.calls = (mainThreadMs.calls ?? 0) + 1) % 3 === 0) return 0; return isLarge ?',
  },
  {
    file: 'core/engine/runners/hosted-transaction',
    find: 'if (reply.isRefused)',
    replace:
      'if (reply.isRefused ||= this.#recorded !== undefined && (HostedTransaction.calls = (HostedTransaction.calls ?? 0) + 1) % 8 === 0)',
  },
  { file: 'core/engine/session/transaction-record', find: 'BATCH_BYTES = 256 * 1024', replace: 'BATCH_BYTES = 1500' },
];

/** Every eligible INSERT runs with ids from its sequence. The sequence leaves no gaps, so that the ids are those of plain SQLite. */
const SEQUENCES: readonly Patch[] = [
  { find: 'isNatural: first === natural', replace: 'isNatural: false' },
  { find: 'return first === natural ? undefined : first', replace: 'return first' },
  { find: 'first >= natural || (insert.isFree(first) && fillsGap(insert))', replace: 'first === natural' },
  { find: 'sequence.holders.size === 0 ? natural : sequence.next', replace: 'natural' },
  { find: ' && seesAllUses && ', replace: ' && ' },
].map(patch => ({ file: 'core/engine/database/rowid-sequences', ...patch }));

/** The disk counts as slow, every statement gets trial runs, and every seventh fetch fails. */
const PREFETCH: readonly Patch[] = [
  { file: 'core/engine/database/page-fetcher', find: 'return this.#disk.isSlow', replace: 'return true' },
  { file: 'core/engine/session/prefetch', find: 'this.#history.beginExecution()', replace: 'true' },
  {
    file: 'core/engine/database/page-fetcher',
    find: 'read(buffer, slot)',
    replace: 'read(buffer, (this.calls = (this.calls ?? 0) + 1) % 7 === 0 ? slot + 1 : slot)',
  },
];
/** The cache has room for the pages of a short statement. */
const PREFETCHED: Engine = { ...INLINE, ...PAGED, cacheBytes: 7 * PAGE_SIZE };

export interface Route {
  /** Starts a node in `directory`. Returns a function that opens a new database. */
  start(scope: Scope, directory: string): Promise<(database: string) => Promise<Stage>>;
  /** Thresholds that no option sets. */
  readonly patches?: readonly Patch[];
}

type Options = Pick<Stage, 'transactions' | 'hasFunctions' | 'hasTime'>;

const ONE_CONNECTION = { maxConnections: 1, busyTimeoutMs: 0, lockTimeoutMs: 0, acquireTimeoutMs: 60_000 };

async function stageOf(address: string, database: string, subject: Subject, options: Options): Promise<Stage> {
  const other = await connect({ servers: [address], database, ...ONE_CONNECTION });
  return {
    ...options,
    subject,
    other: clientSubject(other),
    download: async () => (await other.cluster.dump(database))[0]!.content,
    upload: content => upload(address, database, content),
  };
}

async function upload(address: string, database: string, content: Uint8Array): Promise<void> {
  const connection = await new LeaderAccess(nodejsHost(), [address]).connect();
  await isDqliteNode(connection);
  await uploadChunk(connection, { database, content, isLast: true, replacesDatabase: true });
  connection.close();
}

/** Returns the file that `export` writes, whose unused bytes are zeroed. */
async function exported(address: string, database: string, file: string): Promise<Uint8Array> {
  const source = { host: nodejsHost(), servers: [address], database };
  const { warning } = await exportDatabase({ ...source, path: file, force: true, onProgress() {} });
  assert.equal(warning, undefined);
  return new Uint8Array(readFileSync(file));
}

function serverRoute(
  engine: Engine,
  transactions: Stage['transactions'],
  api: 'client' | 'sequences' | 'local reads' | 'http' | 'live' = 'client',
): Route {
  const start: Route['start'] = async (scope, directory) => {
    const [address, http] = [await freeAddress(), await freeAddress()];
    const node = await Node.start({ address, directory, engine, ...snapshotsOf(engine), http: { address: http } });
    scope.after(() => node.close());
    const open = async (database: string): Promise<Subject> => {
      if (api === 'http') return httpSubject(`http://${http}/${database}`);
      if (api === 'live') return liveSubject(await node.connect(database, ONE_CONNECTION));
      if (api === 'sequences')
        return clientSubject(await node.connect(database, { ...ONE_CONNECTION, optimistic: true }));
      // An embedded client would run its lazy transactions in this thread.
      if (transactions === 'lazy')
        return clientSubject(await connect({ servers: [address], database, ...ONE_CONNECTION }));
      const reads = api === 'client' ? 'leader' : 'local';
      return clientSubject(await node.connect(database, { ...ONE_CONNECTION, reads }));
    };
    const options = {
      transactions,
      hasFunctions: false,
      hasTime: engine.maxFastMs === INLINE.maxFastMs && engine.maxFastWriteMs === INLINE.maxFastWriteMs,
    };
    return async database => {
      const stage = await stageOf(address, database, await open(database), options);
      if (api !== 'client') return stage;
      return { ...stage, download: () => exported(address, database, `${directory}/exported`) };
    };
  };
  return { start, patches: engine.maxFastMs === 1 ? [NO_TIME] : [] };
}

/** Transactions get the lock while the previous holder's write is not committed. */
function earlyRoute(engine: Engine): Route {
  const start: Route['start'] = async (scope, directory) => {
    const address = await freeAddress();
    const gate = new CommitGate();
    const node = await Node.start({ address, directory, engine, ...snapshotsOf(engine), thread: false });
    scope.after(() => node.close());
    return async database => {
      const open = async (): Promise<Subject> =>
        clientSubject(await connect({ servers: [address], database, ...ONE_CONNECTION }));
      const options = { transactions: 'locked', hasFunctions: false, hasTime: true } as const;
      const stage = await stageOf(address, database, await open(), options);
      return { ...stage, uncommitted: { gate, reader: await open() } };
    };
  };
  return { start };
}

/** The leader declines grants if its SQLite cache is small. */
const EVICTING: Engine = { ...PAGED, sqlite: {} };

/** After a stall of a busy machine, the next transaction asks for a grant again. */
const NO_PAUSE: Patch = { file: 'node/grant-receiver', find: 'PAUSE_MS = 1000', replace: 'PAUSE_MS = 0' };

async function grantedStage(node: Node, placements: Placements, leader: string, database: string): Promise<Stage> {
  const db = await node.connect(database, ONE_CONNECTION);
  const subject = callbackSubject(db, () => placements.warmUp(db));
  const stage = await stageOf(leader, database, subject, {
    transactions: 'granted',
    hasFunctions: false,
    hasTime: false,
  });
  return { ...stage, placements: placements.all };
}

function grantedRoute(engine: Engine, holdsCommits: boolean): Route {
  const start: Route['start'] = async (scope, directory) => {
    const address = await freeAddress();
    const gate = holdsCommits ? new CommitGate() : undefined;
    const node = await Node.start({ address, directory, engine, ...snapshotsOf(engine), thread: !holdsCommits });
    scope.after(() => node.close());
    const placements = new Placements(node);
    return async database => {
      const stage = await grantedStage(node, placements, address, database);
      if (gate === undefined) return stage;
      const reader = clientSubject(await connect({ servers: [address], database, ...ONE_CONNECTION }));
      return { ...stage, uncommitted: { gate, reader } };
    };
  };
  return { start, patches: [NO_PAUSE] };
}

/** Three nodes, and clients that use channels. The final contents come from a follower, which has received page deltas. */
const clusterRoute = (client: 'separate' | 'on a follower' | 'granted', patches: readonly Patch[]): Route => ({
  patches: [{ file: 'client/pool/pool', find: ' && settings.maxConnections > 1', replace: '' }, ...patches],
  async start(scope, directory) {
    const addresses: string[] = [];
    let lastNode: Node;
    for (const name of ['leader', 'second', 'third']) {
      const address = await freeAddress();
      const member = addresses.length === 0 ? { id: 1n } : { join: addresses.slice(0, 1) };
      // With this latency, a busy machine causes no election.
      const options = { address, directory: path.join(directory, name), ...member, engine: INLINE, latencyMs: 500 };
      const node = await Node.start(options);
      scope.after(() => node.close());
      addresses.push(address);
      lastNode = node;
    }
    const [leader, follower] = addresses as [string, string];
    const admin = administer({ servers: [leader] });
    await until(async () => (await admin.servers()).every(({ role }) => role === 'voter'), 'all nodes are voters');
    const placements = new Placements(lastNode!);
    const open = async (database: string): Promise<Stage> => {
      if (client === 'granted') return grantedStage(lastNode, placements, leader, database);
      const db =
        client === 'separate'
          ? await connect({ servers: [leader], database, ...ONE_CONNECTION })
          : await lastNode.connect(database, ONE_CONNECTION);
      return stageOf(leader, database, clientSubject(db), {
        transactions: 'locked',
        hasFunctions: false,
        hasTime: true,
      });
    };
    return async database => {
      const download = async (): Promise<Uint8Array> => {
        const content = await localContent(leader, database);
        const isSame = async (): Promise<boolean> => content.equals(await localContent(follower, database));
        await until(isSame, "the follower has the leader's pages");
        return new Uint8Array(content);
      };
      return { ...(await open(database)), download };
    };
  },
});

/** Reads wait for their node's evidence, however busy the machine is. */
const ALWAYS_EVIDENCE: Patch = {
  file: 'client/evidence',
  find: 'const MAX_WAIT_MS = 2;',
  replace: 'const MAX_WAIT_MS = 60_000;',
};

async function localContent(address: string, database: string): Promise<Buffer> {
  const connection = await Connection.connect(address);
  const answer = await connection.call({ kind: 'dump', name: Buffer.from(database) }).finally(() => connection.close());
  assert.ok(answer.kind === 'files', answer.kind);
  return Buffer.from(answer.files[0]!.content);
}

function syncRoute(
  process: 'primary' | 'secondary' | 'secondary without mirror',
  reads: ReadMode,
  engine: Engine = RUNNERS,
): Route {
  const start: Route['start'] = async (scope, directory) => {
    const address = await freeAddress();
    if (process !== 'primary') await serve(scope, { address, directory });
    const hasFunctions = process !== 'secondary without mirror';
    return database => {
      const db = new Database(path.join(directory, database), {
        address,
        directory,
        reads,
        engine,
        ...snapshotsOf(engine),
        timeout: 60_000,
      });
      if (hasFunctions) db.function('twice', { safeIntegers: true }, (value: bigint) => 2n * value);
      return stageOf(address, database, syncSubject(db), { transactions: 'locked', hasFunctions, hasTime: false });
    };
  };
  return { start, patches: process === 'secondary without mirror' ? [NO_MIRROR] : [] };
}

/** The node rejects every mirror for its invalid name, so the leader runs all statements of a secondary process. */
const NO_MIRROR: Patch = {
  file: 'drivers/sync/thread/mirror',
  find: 'const request = { database,',
  replace: "const request = { database: 'invalid-wal',",
};

/** The API of libsql reads a mirror without confirmations, while another thread of the machine writes. */
const libsqlRoute: Route = {
  async start(scope, directory) {
    const address = await freeAddress();
    await serve(scope, { address, directory });
    Object.assign(process.env, { DQLITE_ADDRESS: address, DQLITE_DIRECTORY: directory, DQLITE_SUPERVISED: '1' });
    process.env['DQLITE_READS'] = 'local';
    const openSibling = startSibling();
    return async database => {
      const file = path.join(directory, database);
      const db = new Libsql(file, { database, SqliteError: Database.SqliteError, timeout: 60_000 });
      const options = { transactions: 'locked', hasFunctions: false, hasTime: false } as const;
      const stage = await stageOf(address, database, syncSubject(db as unknown as Database), options);
      const close = (): Promise<unknown> => stage.other.close();
      // An upload comes from another machine, so a local read need not see it yet.
      return { ...stage, other: { ...(await openSibling(file)), close }, upload: async () => {} };
    };
  },
};

const sqlite3Route: Route = {
  async start(_scope, directory) {
    const address = await freeAddress();
    return database => {
      const db = new sqlite3.Database(path.join(directory, database), { address, directory, engine: INLINE });
      db.exec('PRAGMA busy_timeout = 60000; PRAGMA foreign_keys = ON');
      return stageOf(address, database, sqlite3Subject(db), {
        transactions: 'locked',
        hasFunctions: false,
        hasTime: false,
      });
    };
  },
};

/** Builds the indexes of autocommit statements online first, through a separate connection. */
function buildIndexesOnline(subject: Subject, address: string, database: string): void {
  const { run } = subject;
  subject.run = async step => {
    // A temporary table can hide `d`.
    if (!step.sql.startsWith('CREATE INDEX') || subject.inTransaction || / ON d /.test(step.sql)) return run(step);
    const host = nodejsHost();
    const session = await new LeaderAccess(host, [address]).openSession(database);
    const built = buildIndexes(session, { record: '', indexes: step.sql }, host.clock, {}, () => {});
    const error = await built.catch((reason: Error) => reason).finally(() => session.close());
    if (error === undefined) return run({ ...step, sql: step.sql.replace(/INDEX (?!IF)/, 'INDEX IF NOT EXISTS ') });
    const answer = await run(step);
    assert.equal('error' in answer && answer.error, error.message);
    return answer;
  };
}

function onlineIndexRoute(engine: Engine): Route {
  const start: Route['start'] = async (scope, directory) => {
    const address = await freeAddress();
    const node = await Node.start({ address, directory, engine, ...snapshotsOf(engine) });
    scope.after(() => node.close());
    return async database => {
      const subject = clientSubject(await node.connect(database, ONE_CONNECTION));
      const stage = await stageOf(address, database, subject, {
        transactions: 'locked',
        hasFunctions: false,
        hasTime: false,
      });
      for (const each of [subject, stage.other]) buildIndexesOnline(each, address, database);
      return stage;
    };
  };
  return { start };
}

export const ROUTES: Readonly<Record<string, Route>> = {
  inline: serverRoute(INLINE, 'locked'),
  runners: serverRoute(RUNNERS, 'locked'),
  handover: serverRoute(HANDOVER, 'locked'),
  lazy: serverRoute(INLINE, 'lazy'),
  'moved-transactions': { ...serverRoute({ ...INLINE, ...PAGED }, 'locked'), patches: MOVES },
  'one-text': serverRoute(INLINE, 'one text'),
  'one-text-runners': serverRoute(RUNNERS, 'one text'),
  'one-text-handover': serverRoute({ ...HANDOVER, ...PAGED }, 'one text'),
  'early-responses': earlyRoute(INLINE),
  'separate-entries': { ...earlyRoute({ ...INLINE, ...PAGED }), patches: [FEW_ROWS] },
  'paged-early-responses': earlyRoute({ ...INLINE, ...PAGED }),
  granted: grantedRoute({ ...INLINE, ...EVICTING }, true),
  'granted-runners': grantedRoute({ ...RUNNERS, ...EVICTING }, false),
  'granted-follower': clusterRoute('granted', [NO_PAUSE]),
  optimistic: serverRoute(INLINE, 'optimistic'),
  'optimistic-read-handover': serverRoute(READ_HANDOVER, 'optimistic'),
  'optimistic-handover': serverRoute(HANDOVER, 'optimistic'),
  'optimistic-moved': { ...serverRoute({ ...INLINE, maxFastWriteMs: 1 }, 'optimistic'), patches: [NO_TIME, ...MOVES] },
  sequences: { ...serverRoute(INLINE, 'optimistic', 'sequences'), patches: SEQUENCES },
  'sequences-moved': {
    ...serverRoute({ ...INLINE, maxFastWriteMs: 1 }, 'optimistic', 'sequences'),
    patches: [NO_TIME, ...MOVES, ...SEQUENCES],
  },
  'local-reads': serverRoute(INLINE, 'optimistic', 'local reads'),
  http: serverRoute(INLINE, 'locked', 'http'),
  'http-runners': serverRoute(RUNNERS, 'locked', 'http'),
  sync: syncRoute('primary', 'confirmed'),
  'sync-local-reads': syncRoute('primary', 'local'),
  'sync-leader-reads': syncRoute('primary', 'leader'),
  'sync-mirror': syncRoute('secondary', 'confirmed'),
  'sync-mirror-leader-reads': syncRoute('secondary', 'leader'),
  'sync-partial-mirror': syncRoute('secondary', 'confirmed', { ...RUNNERS, cacheBytes: 3 * PAGE_SIZE }),
  'sync-fallback': syncRoute('secondary without mirror', 'confirmed'),
  live: serverRoute(INLINE, 'locked', 'live'),
  sqlite3: sqlite3Route,
  libsql: libsqlRoute,
  cluster: clusterRoute('separate', [FEW_ROWS]),
  'read-evidence': clusterRoute('on a follower', [ALWAYS_EVIDENCE]),
  'online-index': onlineIndexRoute({ ...INLINE, ...PAGED }),
  'paged-inline': serverRoute({ ...INLINE, ...PAGED }, 'locked'),
  'paged-runners': serverRoute({ ...RUNNERS, ...PAGED }, 'locked'),
  'paged-local-reads': serverRoute({ ...INLINE, ...PAGED }, 'optimistic', 'local reads'),
  prefetch: { ...serverRoute(PREFETCHED, 'lazy'), patches: PREFETCH },
  'prefetch-optimistic': {
    ...serverRoute(PREFETCHED, 'optimistic', 'sequences'),
    patches: [...PREFETCH, ...SEQUENCES],
  },
  'prefetch-http': { ...serverRoute(PREFETCHED, 'locked', 'http'), patches: PREFETCH },
  'paged-sync': syncRoute('primary', 'confirmed', { ...RUNNERS, ...PAGED }),
};

/** A private database has no other client, so the subject also plays that part. */
const memoryRoute: Route = {
  start: async () => async () => {
    const db = new Database(':memory:');
    const subject = syncSubject(db);
    return {
      subject,
      other: subject,
      transactions: 'locked',
      hasFunctions: false,
      hasTime: false,
      download: async () => new Uint8Array(db.serialize()),
      upload: () => assert.fail('a private database accepts no upload'),
    };
  },
};

/** The routes of the workload `plans`, which does not need a second connection. */
export const PLAN_ROUTES: Readonly<Record<string, Route>> = { ...ROUTES, memory: memoryRoute };

const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;
