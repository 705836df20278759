/** The faults, and the points in an application's work at which they strike. */

import { DqliteError, type Client } from '../../../src/client/index.ts';
import type { Scope } from '../../support/temporary.ts';
import { DEADLINE_MS } from '../../support/wait.ts';
import type { Order, Step } from './application.ts';
import type { FaultyCluster } from './cluster.ts';

type EndFault = () => Promise<unknown>;

export interface Fault {
  readonly name: string;
  /** Whether the fault affects only a transaction that has already begun. */
  readonly needsTransaction: boolean;
  start(scope: Scope, cluster: FaultyCluster, databases: readonly string[]): Promise<EndFault>;
}

export interface Point {
  readonly name: string;
  readonly isFirstUse?: boolean;
  /** The transaction's steps. Without `pause` among them, the fault starts before the transaction does. */
  steps(pause: Step): readonly Step[];
}

export const insert = (text: string): Step => ({ kind: 'insert', text });
export const transaction = (...steps: readonly Step[]): Order => ({ kind: 'transaction', steps });

const RIVAL_WRITE = "INSERT INTO note (text) VALUES ('rival')";
const RIVAL_LOCK_TIMEOUT_MS = 100;
const KEEP_ALIVE_MS = 500;

/** Takes the write lock and keeps it. If the application has the lock, the timeout strikes this rival instead. */
async function holdLock(client: Client): Promise<EndFault> {
  const connection = await client.reserve();
  try {
    await connection.exec(`BEGIN IMMEDIATE; ${RIVAL_WRITE}`);
  } catch (error) {
    if (!(error instanceof DqliteError) || error.sqliteName !== 'SQLITE_BUSY') throw error;
    return () => connection.release();
  }
  // If this fails, so does COMMIT.
  const keepAlive = (): void => void connection.exec(RIVAL_WRITE).catch(() => {});
  const timer = setInterval(keepAlive, KEEP_ALIVE_MS).unref();
  return async () => {
    clearInterval(timer);
    await connection.exec('COMMIT');
    await connection.release();
  };
}

export const FAULTS: readonly Fault[] = [
  {
    name: 'a lock timeout',
    needsTransaction: false,
    async start(scope, cluster, databases) {
      const ends = await Promise.all(
        databases.map(async database => holdLock(await cluster.connect(scope, database, RIVAL_LOCK_TIMEOUT_MS))),
      );
      return () => Promise.all(ends.map(end => end()));
    },
  },
  {
    name: 'an idle timeout',
    needsTransaction: true,
    async start(scope, cluster, databases) {
      // Another writer gets the lock only when the paused transaction has expired.
      await Promise.all(
        databases.map(async database => (await cluster.connect(scope, database, DEADLINE_MS)).exec(RIVAL_WRITE)),
      );
      return async () => {};
    },
  },
  {
    name: 'a killed leader',
    needsTransaction: false,
    async start(_scope, cluster) {
      await cluster.kill(cluster.leader);
      return () => cluster.heal();
    },
  },
  {
    name: 'an outage',
    needsTransaction: false,
    async start(_scope, cluster) {
      await cluster.kill(cluster.leader, cluster.gateway);
      return () => cluster.heal();
    },
  },
];

export const POINTS: readonly Point[] = [
  { name: 'at the first use', isFirstUse: true, steps: () => [insert('x'), insert('y')] },
  { name: 'at BEGIN', steps: () => [insert('x'), insert('y')] },
  { name: 'between statements', steps: pause => [insert('x'), pause, insert('y')] },
  { name: 'at COMMIT', steps: pause => [insert('x'), insert('y'), pause] },
  { name: 'at ROLLBACK', steps: pause => [insert('x'), insert('y'), pause, { kind: 'throw' }] },
];
