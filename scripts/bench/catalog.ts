/** All benchmarks by name, in the order in which they run. */

import { archiveBucket } from './archive-bucket.ts';
import { archiveMonths } from './archive-months.ts';
import { backup } from './backup.ts';
import { busyMachine } from './busy-machine.ts';
import { changes } from './changes.ts';
import { defaultTransactions } from './default-transactions.ts';
import { embedded } from './embedded.ts';
import { erasure } from './erasure.ts';
import { failover } from './failover.ts';
import { history } from './history.ts';
import { idle } from './idle.ts';
import { instanceReads } from './instance-reads.ts';
import { jobs } from './jobs.ts';
import { kubernetes } from './kubernetes.ts';
import { cold, forks, large, maintenance, many } from './large.ts';
import { long } from './long-statements.ts';
import { notify } from './notify.ts';
import { onlineIndex } from './online-index.ts';
import { orm } from './orm/index.ts';
import { pair } from './pair.ts';
import { peers, peersOnSecondNode } from './peers.ts';
import type { Benchmark } from './plan.ts';
import { hotReader } from './production/hot-reader.ts';
import { production } from './production/index.ts';
import { cluster, single, tls } from './protocol.ts';
import { release } from './release.ts';
import { slowReads } from './slow-reads.ts';
import { statistics } from './statistics.ts';
import { sorting } from './sorting.ts';
import { startUp } from './start-up.ts';
import { sustained } from './sustained.ts';
import { sync } from './sync.ts';
import { syncReads } from './sync-reads.ts';
import { tenants } from './tenants.ts';
import { transactions } from './transactions.ts';
import { vectors } from './vectors.ts';

export const BENCHMARKS: Readonly<Record<string, Benchmark>> = {
  production,
  transactions,
  sustained,
  'default-transactions': defaultTransactions,
  'instance-reads': instanceReads,
  'hot-reader': hotReader,
  peers,
  orm,
  jobs,
  single,
  cluster,
  'busy-machine': busyMachine,
  'start-up': startUp,
  kubernetes,
  failover,
  'online-index': onlineIndex,
  'peers-node': peersOnSecondNode,
  sync,
  'sync-reads': syncReads,
  release,
  notify,
  changes,
  tenants,
  'slow-reads': slowReads,
  vectors,
  sorting,
  pair,
  statistics,
  tls,
  embedded,
  long,
  large,
  maintenance,
  many,
  cold,
  fork: forks,
  erasure,
  idle,
  backup,
  history,
  'archive-bucket': archiveBucket,
  'archive-months': archiveMonths,
};

/** The benchmarks that have a table on the performance page. */
export const PUBLISHED: readonly string[] = Object.keys(BENCHMARKS).filter(name => 'limitSeconds' in BENCHMARKS[name]!);
