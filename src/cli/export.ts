/** `dqlite-node export`: saves a database from a running server as a plain SQLite file. */

import { exportDatabase } from '../admin/index.ts';
import { bytesText } from '../lib/bytes-text.ts';
import { withProgress } from './progress.ts';
import { CONNECTION_USAGE, connectionOf, CONNECTION_OPTIONS } from './connection-options.ts';
import { namedWords, readArguments } from './usage.ts';

export const USAGE: string = `dqlite-node export -s <host:port,...> <database> <file> [--force]

Saves a consistent snapshot of a database as a standard SQLite file in rollback-journal mode. Works with dqlite-node and
C dqlite servers.

  --force                  overwrite the file if it exists
${CONNECTION_USAGE}`;

const OPTIONS = {
  ...CONNECTION_OPTIONS,
  force: { type: 'boolean' },
} as const;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = readArguments(args, OPTIONS);
  const { servers, host } = connectionOf(values);
  const [database, path] = namedWords(positionals, ['database', 'file']);
  const force = values.force === true;
  const pages = await withProgress('exporting', update => {
    const onProgress = (written: number, total: number): void => update(written, total, bytesText(written));
    return exportDatabase({ host, servers, database, path, force, onProgress });
  });
  console.log(`${database}: ${pages} pages written to ${path}`);
  return 0;
}
