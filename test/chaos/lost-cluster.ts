/**
 * All machines are permanently lost while a client writes. The archive restores all but at most the last second to one machine,
 * which the others join with empty directories. The restored data must equal what the nodes had at that entry.
 */

import { renameSync } from 'node:fs';
import path from 'node:path';
import type { Client } from '../../src/client/index.ts';
import type { Engine } from '../../src/core/engine/index.ts';
import { PageChecksums } from '../../src/recovery/archive/page-sums.ts';
import { nodejsHost } from '../../src/base/host/node.ts';
import { silentLogger } from '../../src/base/host/types.ts';
import { ReadOnlyLog, type LogContent } from '../../src/core/log/index.ts';
import { openPast } from '../../src/recovery/point-in-time/index.ts';
import { SnapshotContentReader } from '../../src/core/disk-format/index.ts';
import { replay } from '../../src/recovery/index.ts';
import { Violation } from '../simulation/history.ts';
import { SteadyWriter } from '../support/cluster/steady-writer.ts';
import type { Machine } from './machine.ts';

/** docs/operations/backup.md promises that no more than this is lost. */
const LOST_MS = 1000;
const WRITES = 200;

export interface LostCluster {
  readonly machines: readonly Machine[];
  /** Contains the machines' directories and the archive. */
  readonly folder: string;
  readonly archive: string;
  readonly cluster: string;
  /** Opens a database on the leader. */
  readonly client: (database: string) => Promise<Client>;
  /** Resolves when all machines are healthy members. */
  readonly whole: () => Promise<unknown>;
}

/** Returns a sentence that describes what was lost and what was restored. Rejects on a violation. */
export async function loseCluster(lost: LostCluster): Promise<string> {
  const { machines, folder, archive, cluster, client, whole } = lost;
  const db = await client('lost.db');
  const writer = await SteadyWriter.start(db);
  await writer.more(WRITES);
  const promised = writer.acknowledged.length;
  await new Promise(resolve => setTimeout(resolve, LOST_MS));
  await Promise.all(machines.map(machine => machine.kill()));
  await db.close({ timeoutMs: 0 });
  const { acknowledged } = writer;

  const past = await openPast({ archive, cluster });
  const { entry } = past;
  const [first, ...others] = machines;
  for (const { name } of machines) renameSync(path.join(folder, name), path.join(folder, `${name}-lost`));
  await past.saveDirectory(path.join(folder, first!.name), first!.address);
  await past.close();
  const isCompared = await comparePages(
    entry,
    path.join(folder, first!.name),
    machines.map(({ name }) => path.join(folder, `${name}-lost`)),
  );

  await first!.start();
  await Promise.all(others.map(machine => machine.start()));
  await whole();
  const restored = await client('lost.db');
  const rows = await restored.query<{ number: number }>('SELECT number FROM row');
  const numbers = new Set(rows.map(({ number }) => number));
  const missing = acknowledged.filter(number => !numbers.has(number));
  const broken = missing.find(number => number <= acknowledged[promised - 1]!);
  if (broken !== undefined) {
    const position = acknowledged.indexOf(broken);
    throw new Violation(
      `row ${broken} was acknowledged more than ${LOST_MS} ms before the end, and is lost (${position} of ${promised})`,
    );
  }
  const pages = isCompared
    ? 'its pages match'
    : 'its pages were NOT COMPARED, because the nodes had compacted that entry';
  return `all nodes were lost: entry ${entry} is back, without ${missing.length} of ${acknowledged.length - promised} writes of the last second; ${pages}`;
}

/**
 * Compares a restored directory with the first lost one that can still reconstruct the databases at this entry. Resolves with
 * false if none can, because they took a snapshot in their last second. Rejects with `Violation` on a difference.
 */
async function comparePages(entry: number, restored: string, lost: readonly string[]): Promise<boolean> {
  const open = (directory: string): Promise<ReadOnlyLog> =>
    ReadOnlyLog.open({ ...nodejsHost(), directory, logger: silentLogger });
  const sums = await open(restored).then(async log => sumsOf(log).finally(() => log.close()));
  let isCompacted = false;
  for (const directory of lost) {
    const log = await open(directory);
    try {
      const { snapshot, lastIndex } = log;
      isCompacted ||= (snapshot?.index ?? 0) > entry;
      if (lastIndex < entry || (snapshot?.index ?? 0) > entry) continue;
      const then: LogContent = {
        ...{ snapshot, lastIndex: entry },
        readSnapshot: sink => log.readSnapshot(sink),
        readEntries: (first, last, maxBytes) => log.readEntries(first, last, maxBytes),
        bytesAfter: () => 0,
      };
      const difference = sums.firstDifference(await sumsOf(then));
      if (difference === undefined) return true;
      throw new Violation(`the archive does not have the cluster of entry ${entry}: ${difference}`);
    } finally {
      await log.close();
    }
  }
  if (isCompacted) return false;
  throw new Violation(`the archive has entry ${entry}, which no node had`);
}

async function sumsOf(log: LogContent): Promise<PageChecksums> {
  const engine: Engine = await replay(nodejsHost(), log);
  const content = engine.snapshot();
  try {
    const sums = new PageChecksums();
    const reader = new SnapshotContentReader(sums);
    for (const piece of content.pieces()) reader.push(piece);
    reader.finish();
    return sums;
  } finally {
    content.release();
    engine.close();
  }
}
