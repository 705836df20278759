/** `dqlite-node export`: saves a database from a running server as a plain SQLite file. */

import { countWithNoun } from '../base/lib/counted.ts';
import { exportDatabase, exportMatching, type ExportedDatabase } from '../recovery/index.ts';
import { clusterTargetOf, CONNECTION_OPTIONS } from './connection-options.ts';
import { MATCH_OPTIONS, matchOption, runOnMatchingDatabases } from './match.ts';
import { flag, optionsHelp, parseArguments, checkDependentOptions } from './options.ts';
import { printErrorText, printLine } from './print.ts';
import { withProgress } from './progress.ts';
import { positionalArguments, UsageError } from './usage.ts';

const OPTIONS = {
  force: flag`overwrite the file if it exists`,
  resume: flag`with --match, keep the existing files and export only the missing ones`,
  ...MATCH_OPTIONS,
  ...CONNECTION_OPTIONS,
};

export const USAGE: string = `dqlite-node export -s <host:port,...> <database> <file> [--force]
dqlite-node export -s <host:port,...> --match <pattern> <directory> [--force | --resume]

Saves a consistent snapshot of a database as a standard SQLite file in rollback-journal mode. Works with dqlite-node and
C dqlite servers. With --match, it saves one file per database, and lists the databases that failed (dqlite-node only).

${optionsHelp(OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const { servers, host } = clusterTargetOf(values);
  const { force = false, resume = false } = values;
  if (force && resume) throw new UsageError('--force cannot be combined with --resume');
  if (matchOption(values) !== undefined) {
    const [directory] = positionalArguments(positionals, ['directory']);
    return runOnMatchingDatabases<ExportedDatabase>(values, {
      title: 'exporting',
      resumeHint: force ? 'run the command again' : 'to continue, run the command again with --resume',
      run: options => exportMatching(host, { ...options, servers, directory, force, resume }),
      formatResult: ({ file, isKept, warning }) => (isKept ? [] : [file, ...(warning ? [`warning: ${warning}`] : [])]),
      summary: results => {
        const kept = results.filter(({ isKept }) => isKept).length;
        const others = kept === 0 ? '' : `, and kept ${countWithNoun(kept, 'existing file')}`;
        return `Exported ${countWithNoun(results.length - kept, 'database')}${others}.`;
      },
    });
  }
  checkDependentOptions(values, 'match', ['resume']);
  const [database, path] = positionalArguments(positionals, ['database', 'file']);
  const { pages, warning } = await withProgress('exporting', onProgress =>
    exportDatabase({ host, servers, database, path, force, onProgress }),
  );
  printLine(`${database}: ${pages} pages written to ${path}`);
  if (warning !== undefined) printErrorText(`warning: ${warning}`);
  return 0;
}
