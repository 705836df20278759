/**
 * Errors for a damaged data directory. Each names the file, the offset, the affected log entries and the remedy. The node never
 * repairs data by guessing (design rules, "Damage").
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';

export interface Damage {
  readonly directory: string;
  readonly file: string;
  readonly offset?: number | undefined;
  readonly problem: string;
  /** Which data is lost or uncertain. */
  readonly impact: string;
}

export function damageError({ directory, file, offset, problem, impact }: Damage, cause?: unknown): DqliteError {
  const where = offset === undefined ? file : `${file} at offset ${offset}`;
  return new DqliteError('DAMAGED', `${directory}: ${where}: ${problem}; ${impact}`, {
    hint:
      `in a cluster, start this node with ${setting('join')} and the addresses of the other nodes: it will move the ` +
      'damaged files aside and fetch its data from the cluster. Otherwise restore the directory from a backup, ' +
      'or salvage the readable data with "dqlite-node inspect --dump --salvage". No file was changed',
    cause,
  });
}
