/** Formats the text report of `dqlite-node inspect`. */

import path from 'node:path';
import { countWithNoun } from '../base/lib/counted.ts';
import type {
  DamagedPages,
  EntryReport,
  MetadataReport,
  SegmentReport,
  SnapshotReport,
  DirectoryState,
  DirectorySurvey,
} from '../recovery/index.ts';
import { alignColumns } from './shell/width.ts';

type Configuration = DirectorySurvey['configurations'][number]['configuration'];

const MAX_PAGES_SHOWN = 8;

/** Labels for the text report, by file name. They override the `what` field, which cannot be reworded because `--json` prints it. */
const FILE_LABELS: readonly (readonly [name: RegExp, label: string])[] = [
  [/^dqlite-lock$/, 'the file that C dqlite or dqlite-node locks while it runs'],
  [/^dqlite-node-id$/, 'identifies the node that owns this directory'],
  [/^dqlite-node-lock$/, 'dqlite-node lock file: the node is running or was killed'],
  [/^info\.yaml$/, 'node id, address and role (go-dqlite)'],
  [/^cluster\.yaml$/, 'cluster addresses (go-dqlite)'],
  [/^server-info$/, 'node id and address (C dqlite_server)'],
  [/^node-store$/, 'cluster addresses (C dqlite_server)'],
  [/^join$/, 'marks a node that is joining its cluster'],
  [/^database$/, 'directory of the experimental disk mode (dqlite 1.13 to 1.18)'],
  [/^snapshot-\d+-\d+-\d+\.meta$/, 'metadata of an unfinished snapshot; removed at the next start'],
  [/^torn-/, 'an interrupted or damaged write; kept until the next clean start'],
  [/^damaged-/, 'damaged files that were moved aside at startup; safe to delete'],
  [/^corrupt-/, 'a damaged segment that C dqlite moved aside and does not read'],
];

const fileLabel = (file: string, what: string): string =>
  FILE_LABELS.find(([name]) => name.test(file))?.[1] ?? what.replace('not a file of dqlite', 'not a dqlite file');

/** Formats the whole report. `entries` holds the lines that `entryText` returned. */
export function inspectText(
  report: DirectorySurvey,
  state: DirectoryState,
  entries: readonly string[] | undefined,
): string {
  return [
    [
      `${report.directory}: ${stateText(state, report)}`,
      ...(state.kind === 'damaged' ? damageLines(state, report) : []),
    ],
    ...(state.kind === 'opens' && state.damagedSnapshot !== undefined
      ? [olderSnapshotLines(state.damagedSnapshot)]
      : []),
    ...(hasUncheckedDamage(report) ? [uncheckedDamageLines(report)] : []),
    ...(report.snapshots.some(({ isRootFile }) => isRootFile) ? [CONVERT_HINT_LINES] : []),
    ...compatibilitySections(report),
    section('metadata', report.metadata.map(metadataText), 'none (this node has never stored a term or vote)'),
    section('configuration', configurationLines(report), 'none'),
    section('snapshots', report.snapshots.flatMap(snapshotLines), 'none'),
    section('segments', segmentLines(report.segments), 'none'),
    section('databases', databaseLines(report), 'none'),
    ...(entries === undefined ? [] : [section('entries', entries, 'none')]),
    ...(report.otherFiles.length === 0
      ? []
      : [
          section(
            'other files',
            alignColumns(report.otherFiles.map(({ file, what }) => [file, fileLabel(file, what)])),
            '',
          ),
        ]),
  ]
    .map(lines => lines.join('\n'))
    .join('\n\n');
}

function section(title: string, lines: readonly string[], otherwise: string): string[] {
  return [title, ...(lines.length === 0 ? [otherwise] : lines).map(line => `  ${line}`)];
}

function stateText(state: DirectoryState, report: DirectorySurvey): string {
  switch (state.kind) {
    case 'empty':
      return 'no log found: the directory is new, or is not a data directory';
    case 'opens': {
      const { term, lastTerm, firstIndex, lastIndex, snapshotIndex } = state;
      const snapshot = snapshotIndex === 0 ? '' : `snapshot at entry ${snapshotIndex}, `;
      const entries = lastIndex < firstIndex ? 'no entries' : `entries ${firstIndex} to ${lastIndex}`;
      const terms = lastTerm === term ? `term ${term}` : `last entry in term ${lastTerm}, current term ${term}`;
      return `a node can start from it: ${snapshot}${entries}, ${terms}`;
    }
    case 'damaged':
      return hasUncheckedDamage(report) ? 'DAMAGED, some pages cannot be read' : 'DAMAGED, a node cannot start from it';
  }
}

const CONVERT_HINT_LINES = [
  'This directory uses the page file. Run "dqlite-node convert" before you start C dqlite on it.',
];

/** Returns whether the newest snapshot has damaged pages that a node would not detect at startup. */
function hasUncheckedDamage({ snapshots, otherFiles }: DirectorySurvey): boolean {
  return snapshots.at(-1)?.damagedPages !== undefined && otherFiles.every(({ file }) => file !== 'pages-suspect');
}

function uncheckedDamageLines({ directory }: DirectorySurvey): string[] {
  return [
    'A node verifies its pages at startup only if the file pages-suspect exists. To have it repair or replace the damaged',
    `data, first run: touch ${path.join(directory, 'pages-suspect')}`,
  ];
}

/** Describes the log entries that C dqlite cannot apply, and how to remove them. */
export function compatibilitySections({ shrink, part, fork }: DirectorySurvey): string[][] {
  return [
    shrink && shrinkEntryLines(shrink),
    part && partialTransactionLines(part),
    fork && forkEntryLines(fork),
  ].filter(lines => lines !== undefined);
}

function damagedPagesText(ranges: readonly DamagedPages[]): string {
  const shown = ranges.slice(0, MAX_PAGES_SHOWN).map(({ database, first, last }) => {
    return `${first === last ? `page ${first}` : `pages ${first} to ${last}`} of ${JSON.stringify(database)}`;
  });
  return `${shown.join(', ')}${ranges.length > shown.length ? ', and more' : ''}`;
}

export function zeroedPagesText(zeroed: readonly DamagedPages[]): string {
  return (
    `WARNING: damaged pages were written as zeros: ${damagedPagesText(zeroed)}.\n` +
    'The file is corrupt. Extract the remaining rows with the ".recover" command of sqlite3.'
  );
}

function shrinkEntryLines({ index, database }: NonNullable<DirectorySurvey['shrink']>): string[] {
  return [
    `Do not start C dqlite before 1.18.3 or cowsql on this directory: entry ${index} makes ${JSON.stringify(database)} smaller`,
    'or deletes it, after which they crash or stop taking snapshots. Start dqlite-node on the directory, wait until it has',
    'caught up with a leader, and stop it with SIGTERM: that replaces the entry with a snapshot.',
  ];
}

function forkEntryLines({ index, database }: NonNullable<DirectorySurvey['fork']>): string[] {
  return [
    `Do not start C dqlite on this directory: entry ${index} creates ${JSON.stringify(database)}`,
    'as a fork. To remove the entry, start this version on the directory and stop it cleanly.',
  ];
}

function partialTransactionLines({ index, database }: NonNullable<DirectorySurvey['part']>): string[] {
  return [
    `Do not start C dqlite on this directory: entry ${index} is part of a large transaction in`,
    `${JSON.stringify(database)}, which C dqlite cannot apply. Start dqlite-node on the directory and stop it`,
    'with SIGTERM: that replaces the entry with a snapshot.',
  ];
}

function olderSnapshotLines(damage: string): string[] {
  return [
    'The newest snapshot is damaged. Nothing is lost: the node will start from older data, replay the log, and move the',
    'damaged files aside.',
    `  problem: ${damage}`,
  ];
}

function damageLines(state: Extract<DirectoryState, { kind: 'damaged' }>, { snapshots }: DirectorySurvey): string[] {
  const { message, hint, snapshotIndex, salvageableIndex, highestIndex } = state;
  const from = snapshotIndex === 0 ? 'the log' : `the snapshot at entry ${snapshotIndex} and the log`;
  const recoverable =
    salvageableIndex === 0
      ? 'nothing: there is no readable snapshot, and the start of the log is unreadable'
      : `${from} up to entry ${salvageableIndex}; inspect --dump --salvage extracts a database at that point`;
  const after = salvageableIndex + 1;
  const lost = state.mayHaveMore
    ? `the changes from entry ${after} onward`
    : highestIndex > after
      ? `the changes in entries ${after} to ${highestIndex}`
      : highestIndex === after
        ? `the changes in entry ${after}`
        : undefined;
  const pages = snapshots.findLast(({ index }) => index === snapshotIndex)?.damagedPages;
  const losses = [pages && `${damagedPagesText(pages)}, unless the log has a newer version`, lost].filter(Boolean);
  return [
    '',
    `  problem:          ${message}`,
    `  recoverable:      ${recoverable}`,
    `  not recoverable:  ${losses.join('; ') || 'nothing'}`,
    `  what to do:       ${hint}`,
  ];
}

function metadataText({ file, damage, version, term, vote }: MetadataReport): string {
  if (damage !== undefined) return `${file}  DAMAGED: ${damage}`;
  return `${file}  version ${version}, term ${term}, ${vote === 0n ? 'no vote' : `voted for ${vote}`}`;
}

/** Describes the configuration that a node would start with, and where it is stored. */
function configurationLines({ configurations, snapshots }: DirectorySurvey): string[] {
  const snapshot = snapshots.findLast(({ configuration }) => configuration !== undefined);
  const all: { index: number; configuration: Configuration }[] = [];
  if (snapshot?.configuration !== undefined) {
    all.push({ index: snapshot.configurationIndex ?? 0, configuration: snapshot.configuration });
  }
  all.push(...configurations.filter(({ index }) => index > (all[0]?.index ?? 0)));
  const newest = all.at(-1);
  if (newest === undefined) return [];
  const before = all.at(-2);
  const isFirst = before === undefined;
  return [
    `${isFirst ? '' : 'newest, '}from entry ${newest.index}`,
    ...memberLines(newest.configuration),
    ...(isFirst ? [] : [`previous, from entry ${before.index}`, ...memberLines(before.configuration)]),
  ];
}

function memberLines({ servers }: Configuration): string[] {
  return alignColumns(servers.map(({ id, address, role }) => ['', String(id), address, role]));
}

function snapshotLines(snapshot: SnapshotReport): string[] {
  const { file, term, index, size, databases, damage, damagedPages, isRootFile, isReplaced } = snapshot;
  const head = `${file}  ${isRootFile ? 'root file, ' : ''}${size} bytes, entry ${index} of term ${term}`;
  if (damagedPages !== undefined) return [`${head}; DAMAGED: ${damage}`, `  ${damagedPagesText(damagedPages)}`];
  if (damage !== undefined) return [`${head}; DAMAGED: ${damage}`];
  return [
    `${head}; ${isReplaced ? 'not verified, because the running node has replaced it' : 'readable'}`,
    ...alignColumns(databases.map(({ name, pages }) => ['', JSON.stringify(name), `${pages} pages`])),
  ];
}

function segmentLines(segments: readonly SegmentReport[]): string[] {
  return alignColumns(
    segments.map(segment => {
      const { file, size, used, firstIndex, lastIndex, batches, terms, damage, end } = segment;
      const isEmpty = lastIndex < firstIndex;
      const entries = isEmpty ? 'no entries' : `entries ${firstIndex} to ${lastIndex}`;
      const inBatches = isEmpty ? '' : `${countWithNoun(batches, 'batch', 'batches')}, term ${terms.join(' ')}`;
      const bytes = used === size ? `${size} bytes` : `${used} of ${size} bytes`;
      const isIntact = damage === undefined && (end === 'complete' || end === 'zeroTail');
      const where = end === 'complete' ? '' : ` at offset ${segment.endOffset}`;
      const verdict =
        damage !== undefined
          ? `DAMAGED${where}: ${damage}`
          : end === 'unused'
            ? 'preallocated, unused'
            : isIntact
              ? 'checksums ok'
              : `ends${where}: ${segment.endWords}`;
      return [file, bytes, entries, inBatches, verdict];
    }),
  );
}

function databaseLines({ databases }: DirectorySurvey): string[] {
  return alignColumns(
    databases.map(({ name, transactions, pageImages, snapshotPages }) => [
      JSON.stringify(name),
      snapshotPages === undefined ? 'not in a snapshot' : `${snapshotPages} pages in the snapshot`,
      `${transactions} entries with ${pageImages} page images`,
    ]),
  );
}

/** Describes an entry in one line. */
export function entryText(entry: EntryReport): string {
  const { index, term, type, size, file, offset, checksum } = entry;
  const location = `${size} bytes at ${file}:${offset}, checksum ${checksum}`;
  return `${index}  term ${term}  ${type}  ${entryContentText(entry)}${location}`;
}

function entryContentText({
  command,
  database,
  pageNumbers,
  part,
  source,
  configuration,
  damage,
}: EntryReport): string {
  if (damage !== undefined) return `INVALID: ${damage}; `;
  if (configuration !== undefined) {
    return `${configuration.servers.map(({ id, address, role }) => `${id} ${address} ${role}`).join(', ')}; `;
  }
  if (command === undefined) return '';
  const name = database === undefined ? '' : ` of ${JSON.stringify(database)}`;
  if (pageNumbers === undefined) return `${command}${name}; `;
  const shown = pageNumbers.slice(0, MAX_PAGES_SHOWN).join(' ');
  const more = pageNumbers.length > MAX_PAGES_SHOWN ? ' ...' : '';
  if (source !== undefined) return `fork of ${JSON.stringify(source)} to ${JSON.stringify(database)}`;
  const what = part === undefined ? command : part.isLast ? 'last part of a transaction' : 'part of a transaction';
  return `${what}${name}, ${countWithNoun(pageNumbers.length, 'page')} (${shown}${more}); `;
}
