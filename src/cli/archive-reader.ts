/** Opens a restore point of a running cluster, for `undo`, `fork` and `sql --at`. */

import type { Past, PastOptions } from '../recovery/point-in-time/index.ts';
import { archiveLocationOf, S3_OPTIONS } from './archive-options.ts';
import { clientProtectionOf, serversOf, type CONNECTION_OPTIONS } from './connection-options.ts';
import { nonEmptyVariable } from './environment.ts';
import { section, text, type OptionValues, type OptionTable } from './options.ts';
import { printErrorText } from './print.ts';
import { withProgress } from './progress.ts';

export const ARCHIVE_READER_OPTIONS: typeof S3_OPTIONS & OptionTable<{ from: string; cluster: string }> = section(
  'Archive',
  {
    from: text('LOCATION')`location of the archive (or DQLITE_ARCHIVE; default: the location that the nodes use)`,
    cluster: text('ID')`read this cluster's archive (default: the running cluster and those it was restored from)`,
    ...S3_OPTIONS,
  },
);

type ArchiveReaderValues = OptionValues<typeof ARCHIVE_READER_OPTIONS & typeof CONNECTION_OPTIONS>;

/** Builds the options for opening the restore point `at` from the command line. Throws UsageError. */
export function restorePointOptionsOf(values: ArchiveReaderValues, at: PastOptions['at']): PastOptions {
  return {
    ...clientProtectionOf(values),
    servers: serversOf(values),
    at,
    cluster: values.cluster,
    archive: archiveLocationOf(values.from ?? nonEmptyVariable('DQLITE_ARCHIVE'), values),
  };
}

/** Opens a restore point while showing a progress bar. The caller must close it. */
export async function openRestorePoint(options: PastOptions): Promise<Past> {
  // Import on demand: this module loads most of the server, and the shell needs it only for --at.
  const { openPast } = await import('../recovery/point-in-time/index.ts');
  const past = await withProgress('opening', update =>
    openPast({ ...options, onProgress: (entry, last, share) => update(share, 1, `entry ${entry} of ${last}`) }),
  );
  if (past.at !== past.entry) {
    printErrorText(
      `this restore point is entry ${past.entry} of an earlier timeline (cluster ${past.cluster}): specify it by time, not by entry number`,
    );
  }
  return past;
}

/** Shows a progress bar while `work` reads whole databases of a restore point. */
export function withRestoreProgress<T>(past: Past, work: () => Promise<T>): Promise<T> {
  return withProgress('restoring', update => {
    past.onProgress = share => update(share, 1, `entry ${past.entry}`);
    return work();
  });
}
