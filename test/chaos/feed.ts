/**
 * Consumers rebuild tables from the change feed of three real processes, whose leader is killed again and again. The
 * nodes keep their pages in the page file, and after every third kill they remove log entries that the killed node lacks.
 */

import assert from 'node:assert/strict';
import { setTimeout } from 'node:timers/promises';
import { administer, connect, type Client } from '../../src/client/index.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Child } from '../support/child.ts';
import { Connection } from '../support/client/connection.ts';
import { FEED_SCHEMA, FeedCopy, keepWriting } from '../support/client/feed-copy.ts';
import { PAGED_MAIN } from '../support/cluster/root-files.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { DEADLINE_MS, until } from '../support/wait.ts';

const PATIENT = { acquireTimeoutMs: DEADLINE_MS };

/** Resolves with the counts of the first consumer. Rejects if a change was lost or repeated, or a consumer was reset. */
export async function feedThroughKills(scope: Scope, seed: number, kills: number): Promise<Record<string, number>> {
  const servers = await Promise.all([1, 2, 3].map(async () => `127.0.0.1:${await freePort()}`));
  const directories = new Map(servers.map(address => [address, temporaryDirectory(scope)]));
  const children = new Map<string, Child>();
  const processes: Child[] = [];
  const start = async (address: string): Promise<void> => {
    const place = ['--address', address, '--dir', directories.get(address)!, '--join', servers.join(), '--verbose'];
    const child = new Child(scope, process.execPath, [
      PAGED_MAIN,
      ...place,
      '--snapshot-threshold=20',
      '--snapshot-trailing=2',
    ]);
    children.set(address, child);
    processes.push(child);
    await child.line(/^ready /);
  };
  await Promise.all(servers.map(start));
  const admin = administer({ servers, ...PATIENT });
  await admin.bootstrap();
  await until(async () => (await admin.servers()).filter(({ role }) => role === 'voter').length === 3, 'three voters');
  const [db, ballast, ...listeners] = await Promise.all(
    ['app', 'ballast', 'app', 'app', 'app'].map(database => connect({ servers, database, ...PATIENT })),
  );
  let isOver = false;
  let failure: Error | undefined;
  const copies = listeners.map(() => new FeedCopy());
  const running: Promise<unknown>[] = [];
  const run = (work: Promise<unknown>): number => running.push(work.catch((error: Error) => (failure ??= error)));
  const caughtUp = async (): Promise<void> => {
    await written(db!, "REPLACE INTO named VALUES ('mark', random() % 1000000)");
    const token = await db!.token();
    await db!.exec("REPLACE INTO named VALUES ('after the mark', random() % 1000000)");
    await until(
      () => failure !== undefined || copies.every(copy => copy.hasReached(token)),
      `the consumers reach ${token}`,
    );
    if (failure !== undefined) throw failure;
  };
  try {
    await db!.exec(FEED_SCHEMA);
    await ballast!.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, body)');
    for (const [i, client] of listeners.entries()) run(consume(client, copies[i]!));
    await caughtUp();
    const writing = keepWriting(
      db!,
      randomStreamFor(seed, 'feed'),
      () => setTimeout(15),
      () => isOver,
    );
    run(writing);
    for (let kill = 0; kill < kills; kill++) {
      const { address } = await admin.leader();
      children.get(address)!.signal('SIGKILL');
      await children.get(address)!.end();
      // More than a log segment, so that the next snapshot removes entries that the killed node lacks.
      for (let i = 0; kill % 3 === 0 && i < 45; i++)
        await written(ballast!, `REPLACE INTO t VALUES (1, printf('%.200000c', char(${65 + i})))`);
      await start(address);
      await retaining(address);
      await caughtUp();
    }
    isOver = true;
    await writing;
    await caughtUp();
    for (const copy of copies) {
      await copy.assertEqual(db!);
      assert.equal(copy.counts.resets, 1, 'only the initial rows reset a consumer');
    }
    const snapshots = processes.filter(({ stdout }) => stdout.includes('installed a snapshot')).length;
    return { ...copies[0]!.counts, snapshots };
  } finally {
    isOver = true;
    await Promise.all([db!, ballast!, ...listeners].map(client => client.close()));
    await Promise.all(running);
    for (const child of children.values()) child.signal('SIGKILL');
    await Promise.all([...children.values()].map(child => child.end()));
  }
}

async function consume(db: Client, copy: FeedCopy): Promise<void> {
  for await (const event of db.changes({ initial: true })) copy.apply(event);
}

/** Retries a write whose outcome is unknown. */
const written = (db: Client, sql: string): Promise<void> =>
  until(
    () =>
      db.exec(sql).then(
        () => true,
        () => false,
      ),
    sql,
  );

/** The other members ask a restarted node within a second. The next kill does not wait that long. */
async function retaining(address: string): Promise<void> {
  const connection = await Connection.connect(address);
  await connection.call({ kind: 'retain', json: '["app"]' }).finally(() => connection.close());
}
