/** An online index build on a node in this process, which a test can pause, and its effect on other implementations. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { administer, connect, type Client, type Cluster } from '../../../src/client/index.ts';
import type { Logger } from '../../../src/base/host/types.ts';
import { MAX_SMALL_TABLE_ROWS } from '../../../src/base/sql/indexes.ts';
import { StepRunner } from '../../../src/core/engine/online-index/step-runner.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { parseToken } from '../../../src/protocol/read-token.ts';
import { run } from '../child.ts';
import { temporaryDirectory } from '../temporary.ts';
import { DEADLINE_MS, until, within } from '../wait.ts';
import { freeAddress } from './mixed-cluster.ts';
import { FOUNDER_ID } from './peers.ts';

export const DATABASE = 'app.db';
export const COUNT_INDEXES_SQL = "SELECT count(*) FROM sqlite_schema WHERE name GLOB 'large_*'";
/** Changes the indexes, frees pages, and takes every free page. */
export const FURTHER_WRITES: readonly string[] = [
  'UPDATE large SET v = hex(randomblob(20)), n = n + 1 WHERE id % 500 = 7',
  'DELETE FROM large WHERE id IN (SELECT id FROM large WHERE id > 20000 ORDER BY id LIMIT 300)',
  'INSERT INTO large (v, n) SELECT hex(randomblob(20)), n FROM large WHERE id <= 400',
  'INSERT INTO filler SELECT zeroblob(4096 * freelist_count) FROM pragma_freelist_count',
];

const SETUP = `
  CREATE TABLE large (id INTEGER PRIMARY KEY, v TEXT, n INTEGER);
  CREATE TABLE small (id INTEGER PRIMARY KEY, v); INSERT INTO small VALUES (1, 0);
  CREATE TABLE filler (bytes);
  WITH RECURSIVE numbers(i) AS (VALUES (0) UNION ALL SELECT i + 1 FROM numbers WHERE i < ${MAX_SMALL_TABLE_ROWS})
  INSERT INTO large (v, n) SELECT hex(randomblob(20)), i % 100 FROM numbers`;
/** These need three staging commits. */
const INDEXES = 'CREATE UNIQUE INDEX large_v ON large (v); CREATE INDEX large_n ON large (n DESC) WHERE n > 50;';
const STAGING_STEPS_BEFORE_PAUSE = 2;
const MIN_STAGED_PAGES = 400;
const SNAPSHOT_THRESHOLD = 20;

export class BuildingNode {
  readonly address: string;
  readonly db: Client;
  readonly admin: Cluster;
  readonly #t: TestContext;
  readonly #migrations: string;
  #migrationCount = 0;

  /** Bootstraps a cluster, and creates the tables. */
  static async start(t: TestContext, options: Partial<NodeOptions> = {}): Promise<BuildingNode> {
    const address = await freeAddress();
    let stop = async (): Promise<void> => {};
    // The node must stop before its directory is removed.
    t.after(() => stop());
    const directory = temporaryDirectory(t);
    // `build` can replace a method only on this thread.
    const fixed = { id: FOUNDER_ID, address, directory, insecure: true, roles: false, thread: false } as const;
    const node = await Node.start({ ...fixed, ...options });
    stop = () => node.close();
    const db = await connect({ servers: [address], database: DATABASE, acquireTimeoutMs: DEADLINE_MS });
    stop = () => db.close({ timeoutMs: 100 }).then(() => node.close());
    await db.exec(SETUP);
    return new BuildingNode(t, address, db);
  }

  private constructor(t: TestContext, address: string, db: Client) {
    this.#t = t;
    this.address = address;
    this.db = db;
    this.admin = administer({ servers: [address], acquireTimeoutMs: DEADLINE_MS });
    this.#migrations = temporaryDirectory(t);
  }

  /** Adds a migration, and applies it with the option `online`. */
  migrate(sql: string): Promise<string[]> {
    writeFileSync(path.join(this.#migrations, `${++this.#migrationCount}_index.sql`), sql);
    return this.db.migrate(this.#migrations, { online: true });
  }

  /** Builds two indexes on `large`. The build waits for `whileStaged` after it has staged most of their pages. */
  async build(whileStaged: () => Promise<void>): Promise<void> {
    const { runLocked } = StepRunner.prototype;
    let stagingSteps = 0;
    let paused: Promise<void> | undefined;
    const mock = this.#t.mock.method(
      StepRunner.prototype,
      'runLocked',
      async function (this: StepRunner, action: 'stage' | 'finish') {
        if (action === 'stage' && stagingSteps++ === STAGING_STEPS_BEFORE_PAUSE) {
          paused = whileStaged();
          await paused.catch(() => {});
        }
        return runLocked.call(this, action);
      },
    );
    await within(this.migrate(INDEXES), 'the build', 3 * DEADLINE_MS).finally(() => mock.mock.restore());
    assert.ok(paused !== undefined, 'the build has too few staging steps');
    await paused;
  }

  /** Returns the index of the latest commit in the log. */
  async lastEntry(): Promise<number> {
    return parseToken(await this.db.token())!.index;
  }

  async value(sql: string): Promise<unknown> {
    return ((await this.db.query(sql, [], { rows: 'array' }))[0] as unknown[])[0];
  }

  /** Runs `FURTHER_WRITES` and a full `integrity_check` on the current leader. */
  async writeAndCheck(): Promise<void> {
    for (const sql of FURTHER_WRITES) await this.db.exec(sql);
    assert.equal(await this.value('PRAGMA integrity_check'), 'ok');
  }
}

/** Runs statements with the system's `sqlite3`, and returns the lines of its output. */
export async function sqlite3(t: TestContext, file: string, ...statements: string[]): Promise<string[]> {
  const { code, stdout, stderr } = await run(t, 'sqlite3', ['-bail', file], { input: `${statements.join(';\n')};\n` });
  assert.equal(code, 0, stderr);
  return stdout.trimEnd().split('\n');
}

/** Starts a node of another implementation, which may add itself to the cluster of `leader`. */
export type StartFollower = (id: bigint, address: string, leader: string) => Promise<unknown>;

/**
 * One follower receives a build through the log, and another through a snapshot with staged pages. Each then leads, writes and
 * checks the database. Under such a leader, `migrate` indexes only small tables.
 */
export async function checkFollowers(t: TestContext, startFollower: StartFollower): Promise<void> {
  const snapshots: { readonly to: string; readonly index: number }[] = [];
  const ignore = (): void => {};
  const info: Logger['info'] = (fields, message) => {
    if (message === 'a snapshot is being sent') snapshots.push(fields as (typeof snapshots)[number]);
  };
  const logger = { debug: ignore, info, warn: ignore, error: ignore, fatal: ignore };
  const node = await BuildingNode.start(t, { logger, snapshotThreshold: SNAPSHOT_THRESHOLD, snapshotTrailing: 4 });
  const { admin, db } = node;
  const serverAt = async (address: string) => (await admin.servers()).find(server => server.address === address);
  const join = async (id: bigint): Promise<string> => {
    const address = await freeAddress();
    await startFollower(id, address, node.address);
    if ((await serverAt(address)) === undefined) await admin.add({ id, address });
    // A C node may promote itself at the same time.
    const isVoter = async (): Promise<boolean> => {
      const server = (await serverAt(address))!;
      if (server.role !== 'voter') await admin.assign(server.id, 'voter').catch(ignore);
      return server.role === 'voter';
    };
    await until(isVoter, `${address} is a voter`);
    return address;
  };
  const inspect = async (address: string, ...statements: string[]): Promise<string[]> => {
    const directory = temporaryDirectory(t);
    for (const { name, content } of await admin.dump(DATABASE, address))
      writeFileSync(path.join(directory, name), content);
    return sqlite3(t, path.join(directory, DATABASE), ...statements);
  };

  const followers = [await join(2n)];
  await node.build(async () => {
    const stagedIndex = await node.lastEntry();
    for (let i = 0; i < 3 * SNAPSHOT_THRESHOLD; i++) await db.exec('UPDATE small SET v = v + 1');
    await db.exec('UPDATE large SET n = 99 WHERE id < 50');
    const late = await join(3n);
    followers.push(late);
    assert.ok(
      snapshots.some(({ to, index }) => to === late && index >= stagedIndex),
      JSON.stringify(snapshots),
    );
    const [integrity, indexes, free] = await inspect(
      late,
      'PRAGMA integrity_check',
      COUNT_INDEXES_SQL,
      'PRAGMA freelist_count',
    );
    assert.deepEqual([integrity, indexes], ['ok', '0']);
    assert.ok(Number(free) >= MIN_STAGED_PAGES, `${free} free pages`);
  });

  for (const address of followers.toReversed()) {
    const { id } = (await serverAt(address))!;
    const leads = async (): Promise<boolean> => {
      if ((await admin.leader()).address === address) return true;
      await admin.transfer(id).catch(ignore);
      return false;
    };
    await until(leads, `${address} leads`);
    assert.equal(await node.value(COUNT_INDEXES_SQL), 2);
    await node.writeAndCheck();
  }

  assert.equal((await node.migrate('CREATE INDEX small_v ON small (v);')).length, 1);
  assert.equal(await node.value("SELECT count(*) FROM sqlite_schema WHERE name = 'small_v'"), 1);
  await assert.rejects(node.migrate('CREATE INDEX large_rejected ON large (n, v);'), {
    code: 'UNSUPPORTED',
    message: /cannot index large online: the leader runs C dqlite$/,
    committed: false,
  });
  for (const address of [node.address, ...followers])
    assert.deepEqual(await inspect(address, 'PRAGMA integrity_check', COUNT_INDEXES_SQL), ['ok', '2'], address);
}
