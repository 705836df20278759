/**
 * Reconfigures a cluster that has lost its quorum, in the directory of a stopped node (raft and disk spec section
 * 6.14). It appends one entry that lists the remaining members, in a separate closed segment.
 */

import { silentLogger, type Host } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { Log, ReadOnlyLog } from '../../core/log/index.ts';
import { encodeConfiguration, type Configuration } from '../../core/raft/index.ts';

/** The term of the appended entry. C dqlite always writes term 1, and all nodes must write the same term. */
const RECOVERY_TERM = 1;

export interface RecoverableState {
  readonly term: number;
  readonly lastIndex: number;
  readonly lastTerm: number;
  readonly configuration: Configuration;
}

/** Returns the log position and membership. Read-only. Rejects with DqliteError DAMAGED or CONFIGURATION, or with `FileError`. */
export async function inspectRecoverable(host: Host, directory: string): Promise<RecoverableState> {
  const log = await ReadOnlyLog.open({ ...host, directory, logger: silentLogger });
  try {
    const { term, lastIndex } = log;
    const { lastTerm, configuration } = await log.readTail();
    if (configuration !== undefined) return { term, lastIndex, lastTerm, configuration };
  } finally {
    await log.close();
  }
  throw new DqliteError('CONFIGURATION', `${directory} contains no Raft log: there is nothing to recover`, {
    hint: 'specify the data directory of a former cluster member',
  });
}

/** Durably appends a configuration entry and returns its index. A failure (LOCKED, DAMAGED, IO) leaves at most temporary files. */
export async function forceConfiguration(host: Host, directory: string, configuration: Configuration): Promise<number> {
  const log = await Log.open({ ...host, directory, logger: silentLogger });
  try {
    await log.append([{ term: RECOVERY_TERM, type: 'change', data: encodeConfiguration(configuration) }]);
    return log.lastIndex;
  } finally {
    // Closing the log also finalizes the open segment and renames it.
    await log.close();
  }
}
