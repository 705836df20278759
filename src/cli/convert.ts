/** `dqlite-node convert`: makes a data directory usable by C dqlite. */

import { nodejsHost, silentLogger } from '../base/host/index.ts';
import { convertToFullSnapshot, surveyDirectory } from '../recovery/index.ts';
import { compatibilitySections } from './inspect-text.ts';
import { parseArguments } from './options.ts';
import { printText } from './print.ts';
import { withProgress } from './progress.ts';
import { positionalArguments } from './usage.ts';

export const USAGE = `dqlite-node convert <dir>

Converts the data directory of a stopped node to the format of C dqlite, which cannot read the page file and keeps
all databases in memory. A node uses the page file once its databases exceed 64MiB in total.

The conversion needs free disk space for one copy of the databases. It works after a crash, and it is safe to interrupt
or repeat. If you start this version on the directory again, it returns to the page file.`;

export async function run(args: string[]): Promise<number> {
  const [directory] = positionalArguments(parseArguments(args, {}).positionals, ['dir']);
  const host = nodejsHost();
  const isConverted = await withProgress('converting', update => convertToFullSnapshot(host, directory, update));
  printText(
    isConverted
      ? `Converted ${directory} to the snapshot format of C dqlite.`
      : `Nothing to convert: ${directory} does not use the page file.`,
  );
  const report = await withProgress('checking the log', onProgress =>
    surveyDirectory({ ...host, directory, logger: silentLogger, onProgress }),
  );
  const sections = compatibilitySections(report);
  for (const lines of sections) printText(`\n${lines.join('\n')}`);
  if (sections.length > 0) printText('\nThen run "dqlite-node convert" again.');
  return 0;
}
