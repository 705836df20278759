/** `dqlite-node inspect`: shows the contents of a data directory, or extracts a database. Never writes to the directory. */

import { nodejsHost, silentLogger } from '../base/host/index.ts';
import { formatBytes } from '../base/lib/bytes-text.ts';
import { toJson } from '../base/lib/json.ts';
import { assessDirectory, dumpDatabase, surveyDirectory } from '../recovery/index.ts';
import type { DirectoryDumpOptions, EntryReport } from '../recovery/index.ts';
import { entryText, inspectText, zeroedPagesText } from './inspect-text.ts';
import { flag, optionsHelp, parseArguments, checkDependentOptions } from './options.ts';
import { printLine, printData, printText } from './print.ts';
import { withProgress } from './progress.ts';
import { positionalArguments, UsageError } from './usage.ts';

const OPTIONS = {
  entries: flag`also list every log entry`,
  json: flag`print JSON, with ids as strings`,
  dump: flag`save a database as an SQLite file, as of the last log entry. In a cluster, the last entries may not be
    committed yet. Needs free space for two copies of the database next to the file`,
  force: flag`overwrite the file if it exists`,
  salvage: flag`if the directory is damaged, use the data that precedes the damage, and write zeros for damaged pages`,
};

export const USAGE: string = `dqlite-node inspect <dir> [--entries] [--json]
dqlite-node inspect --dump <dir> <database> <file> [--force] [--salvage]

Shows the metadata, snapshots, log segments, configuration and databases in a dqlite-node or C dqlite data directory.
It never writes to the directory, so the node can be running. Exits with 1 if the directory is damaged.

${optionsHelp(OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  if (values.dump === true) {
    for (const name of ['entries', 'json'] as const) {
      if (values[name] === true) throw new UsageError(`--${name} cannot be combined with --dump`);
    }
    const [directory, database, path] = positionalArguments(positionals, ['dir', 'database', 'file']);
    return runDump({ directory, database, path, force: values.force === true, salvage: values.salvage === true });
  }
  checkDependentOptions(values, 'dump', ['force', 'salvage']);
  const [directory] = positionalArguments(positionals, ['dir']);
  return printReport(directory, values.entries === true, values.json === true);
}

async function printReport(directory: string, withEntries: boolean, asJson: boolean): Promise<number> {
  const host = nodejsHost();
  const entries: EntryReport[] = [];
  const { report, state } = await withProgress('reading', async update => {
    const report = await surveyDirectory({
      ...host,
      directory,
      logger: silentLogger,
      onEntry: withEntries ? entry => entries.push(entry) : undefined,
      onProgress: update,
    });
    return { report, state: await assessDirectory(host, report) };
  });
  if (asJson) {
    const value = { ...report, ...(withEntries ? { entries } : {}), state };
    printData(toJson(value, 2));
  } else {
    printText(inspectText(report, state, withEntries ? entries.map(entryText) : undefined));
  }
  return state.kind === 'damaged' ? 1 : 0;
}

async function runDump(options: Omit<DirectoryDumpOptions, 'host' | 'onProgress'>): Promise<number> {
  const { pages, index, zeroed } = await withProgress('dumping', update =>
    dumpDatabase({
      ...options,
      host: nodejsHost(),
      onProgress: (work, done, total) => update(done, total, `${work} ${formatBytes(done)}`),
    }),
  );
  printLine(`${options.database} as of entry ${index}: ${pages} pages written to ${options.path}`);
  if (zeroed.length > 0) printText(zeroedPagesText(zeroed));
  return 0;
}
