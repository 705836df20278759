/** Describes the files in a data directory, including the readable parts of damaged files. Read-only, so a node can be running. */

import {
  decodeCommand,
  decodeMetadata,
  decodeSnapshotMeta,
  parseFileName,
  scanSegment,
  type SegmentScanResult,
  type SnapshotFileName,
  type SnapshotSink,
} from '../../core/disk-format/index.ts';
import { readExactly, readSmallFile, type Clock, type Files, type Logger } from '../../base/host/index.ts';
import { DecodeError, decodeUtf8 } from '../../base/lib/bytes.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { describeScanResult, CapturedFiles, isLoadedAtStartup, runScan } from '../../core/log/index.ts';
import {
  DatabaseSizes,
  PAGE_FILE,
  PAGES_SUSPECT_FILE,
  readSkippingDamage,
  readRootFile,
  SegmentLayout,
} from '../../core/log/index.ts';
import { isSnapshotReplaced, RESERVE_FILE, SnapshotStore, type DamagedPages } from '../../core/log/index.ts';
import { PAGE_SIZE, type StoredDatabase } from '../../core/pages/index.ts';
import { decodeConfiguration, type Configuration, type RaftEntryType } from '../../core/raft/index.ts';
import { pageNumbersOf } from '../archive/format/chunk.ts';

export interface MetadataReport {
  readonly file: string;
  readonly version?: number;
  readonly term?: number;
  /** The server that this node voted for; 0 if none. */
  readonly vote?: bigint;
  /** Why the file cannot be read. */
  readonly damage?: string;
}

export interface SnapshotReport {
  readonly file: string;
  readonly term: number;
  readonly index: number;
  readonly size: number;
  readonly configurationIndex?: number;
  readonly configuration?: Configuration;
  readonly databases: readonly { readonly name: string; readonly pages: number }[];
  /** Set if the file only refers to pages in the page file. */
  readonly isRootFile?: true;
  /** Set if the running node has replaced this root file, so that its pages could not be verified. */
  readonly isReplaced?: true;
  readonly damage?: string;
  /** Set if `damage` is limited to these pages of a root file. */
  readonly damagedPages?: readonly DamagedPages[];
}

export interface SegmentReport {
  readonly file: string;
  readonly kind: 'closed' | 'open';
  /** The file size in bytes. `used` is the part that holds entries. */
  readonly size: number;
  readonly used: number;
  readonly firstIndex: number;
  /** One less than `firstIndex` if there are no entries. */
  readonly lastIndex: number;
  readonly batches: number;
  readonly terms: readonly number[];
  /** How the file ends after its last valid entry. `endWords` describes that for the user. */
  readonly end: SegmentScanResult['kind'];
  readonly endOffset: number;
  readonly endWords: string;
  /** Set if the entries of a closed segment are damaged, or do not match the file name. */
  readonly damage?: string;
}

export interface EntryReport {
  readonly index: number;
  readonly term: number;
  readonly type: RaftEntryType;
  readonly file: string;
  readonly offset: number;
  readonly size: number;
  /** Always `ok`: entries of a batch with a wrong checksum are not listed. */
  readonly checksum: 'ok';
  readonly command?: 'open' | 'frames' | 'undo' | 'checkpoint';
  readonly database?: string;
  readonly pageNumbers?: readonly number[];
  /** Set if the command is a fork: the database that it copies. */
  readonly source?: string;
  /** Set if a FRAMES command is part of a large transaction. */
  readonly part?: { readonly pagesBefore: number; readonly isLast: boolean };
  readonly configuration?: Configuration;
  /** Why the data cannot be decoded. */
  readonly damage?: string;
}

export interface DatabaseReport {
  readonly name: string;
  /** The number of transactions in the log that change the database. `pageImages` counts the pages they write. */
  readonly transactions: number;
  readonly pageImages: number;
  readonly snapshotPages?: number;
}

interface IncompatibleEntry {
  readonly index: number;
  readonly database: string;
}

export interface DirectorySurvey {
  readonly directory: string;
  readonly metadata: readonly MetadataReport[];
  /** The snapshots in the directory, oldest first. */
  readonly snapshots: readonly SnapshotReport[];
  readonly segments: readonly SegmentReport[];
  readonly configurations: readonly { readonly index: number; readonly configuration: Configuration }[];
  readonly databases: readonly DatabaseReport[];
  /** The last log entry that shrinks a database. While it is in the log, C dqlite before 1.18.3 must not use the directory. */
  readonly shrink?: IncompatibleEntry;
  /** The last log entry that is part of a large transaction. While it is in the log, C dqlite cannot use the directory. */
  readonly part?: IncompatibleEntry;
  /** The last fork in the log. While it is in the log, C dqlite cannot use the directory. */
  readonly fork?: IncompatibleEntry;
  readonly otherFiles: readonly { readonly file: string; readonly what: string }[];
}

export interface SurveyOptions {
  readonly files: Files;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly directory: string;
  /** Called in order for each entry with valid checksums. */
  readonly onEntry?: ((entry: EntryReport) => void) | undefined;
  /** Called with the number of bytes read so far and the total size of all files. */
  readonly onProgress?: ((done: number, total: number) => void) | undefined;
}

const META_SUFFIX = '.meta';

/** Rejects with `FileError`. */
export async function surveyDirectory(options: SurveyOptions): Promise<DirectorySurvey> {
  const names = await options.files.list(options.directory);
  const frozen = await CapturedFiles.capture(options.files, options.directory, isLoadedAtStartup);
  try {
    return await new DirectoryInspector(options, frozen).survey(names);
  } finally {
    await frozen.release();
  }
}

/** A segment with the positions of its valid entries. */
export interface SurveyedSegment {
  readonly report: SegmentReport;
  readonly index: SegmentLayout;
}

class DirectoryInspector {
  readonly #options: SurveyOptions;
  readonly #capturedFiles: CapturedFiles;
  readonly #configurations: { index: number; configuration: Configuration }[] = [];
  readonly #databases = new Map<string, { transactions: number; pageImages: number }>();
  readonly #sizes = new DatabaseSizes();
  readonly #incompatibleEntries: Partial<Record<'shrink' | 'part' | 'fork', IncompatibleEntry>> = {};
  #totalBytes = 0;
  #doneBytes = 0;

  constructor(options: SurveyOptions, frozenFiles: CapturedFiles) {
    this.#options = options;
    this.#capturedFiles = frozenFiles;
  }

  async survey(allNames: readonly string[]): Promise<DirectorySurvey> {
    const { directory } = this.#options;
    const names = (await this.#capturedFiles.list(directory)).sort();
    for (const name of names) if (isSegmentOrSnapshot(name)) this.#totalBytes += await this.#sizeOf(name);
    const metadata: MetadataReport[] = [];
    for (const file of ['metadata1', 'metadata2'])
      if (names.includes(file)) metadata.push(await this.#inspectMetadata(file));
    const snapshots = await this.#inspectSnapshots(names);
    const segments: SegmentReport[] = [];
    for (const { report, index } of await surveySegments(this.#capturedFiles, directory, names, size =>
      this.#reportProgress(size),
    )) {
      segments.push(report);
      await this.#inspectEntries(index, report.file, snapshots);
    }
    const newest = snapshots.findLast(({ damage, damagedPages }) => damage === undefined || damagedPages !== undefined);
    for (const { name } of newest?.databases ?? []) this.#countsFor(name);
    return {
      directory,
      metadata,
      snapshots,
      segments,
      configurations: this.#configurations,
      databases: [...this.#databases].map(([name, counts]) => {
        const pages = newest?.databases.find(database => database.name === name)?.pages;
        return { name, ...counts, ...(pages === undefined ? {} : { snapshotPages: pages }) };
      }),
      ...this.#incompatibleEntries,
      otherFiles: [...allNames].sort().flatMap(file => {
        const what = describeOtherFile(file, names);
        return what === undefined ? [] : [{ file, what }];
      }),
    };
  }

  #reportProgress(size: number): void {
    this.#doneBytes += size;
    this.#options.onProgress?.(this.#doneBytes, this.#totalBytes);
  }

  async #inspectMetadata(file: string): Promise<MetadataReport> {
    const bytes = (await readSmallFile(this.#capturedFiles, this.#path(file))) ?? new Uint8Array(0);
    try {
      return { file, ...decodeMetadata(bytes) };
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      return { file, damage: error.message };
    }
  }

  async #inspectSnapshots(names: readonly string[]): Promise<SnapshotReport[]> {
    const found = names.map(parseFileName).filter(parsed => parsed?.kind === 'snapshot');
    found.sort((a, b) => a.term - b.term || a.index - b.index || a.timestampMs - b.timestampMs);
    const roots = await Promise.all(
      found.map(snapshot => readRootFile(this.#capturedFiles, snapshot).catch(() => undefined)),
    );
    for (const database of roots.flat()) this.#totalBytes += (database?.stored.size ?? 0) * PAGE_SIZE;
    const reports: SnapshotReport[] = [];
    // Read the newest snapshot first, because a running node replaces it soon.
    for (let i = found.length - 1; i >= 0; i--) reports.unshift(await this.#inspectSnapshot(found[i]!, roots[i]));
    return reports;
  }

  async #inspectSnapshot(
    snapshot: SnapshotFileName,
    roots: readonly StoredDatabase[] | undefined,
  ): Promise<SnapshotReport> {
    const { clock, directory, logger } = this.#options;
    const file = `snapshot-${snapshot.term}-${snapshot.index}-${snapshot.timestampMs}`;
    const size = await this.#sizeOf(file);
    const { term, index } = snapshot;
    const databases = roots?.map(({ name, stored }) => ({ name: decodeUtf8(name), pages: stored.size })) ?? [];
    let report: SnapshotReport = { file, term, index, size, databases, ...(roots && { isRootFile: true }) };
    try {
      const bytes = await readSmallFile(this.#capturedFiles, this.#path(file + META_SUFFIX));
      if (bytes === undefined) return { ...report, damage: `its ${META_SUFFIX} file is missing` };
      report = { ...report, ...decodeSnapshotMeta(bytes) };
      if (roots !== undefined) return { ...report, ...(await this.#verifyPages(snapshot, roots)) };
      let name = '';
      await new SnapshotStore(this.#capturedFiles, directory, clock, logger).read(snapshot, {
        beginDatabase: bytesOfName => (name = decodeUtf8(bytesOfName)),
        page: () => {},
        endDatabase: pages => databases.push({ name, pages }),
      });
      return report;
    } catch (error) {
      if (isSnapshotReplaced(error)) return { ...report, isReplaced: true };
      return { ...report, damage: messageOf(error).replace(`${directory}: `, '') };
    } finally {
      this.#reportProgress(size);
    }
  }

  async #verifyPages(
    snapshot: SnapshotFileName,
    roots: readonly StoredDatabase[],
  ): Promise<Pick<SnapshotReport, 'damage' | 'damagedPages'>> {
    const sink: SnapshotSink = { beginDatabase() {}, page: () => this.#reportProgress(PAGE_SIZE), endDatabase() {} };
    const damagedPages = await readSkippingDamage(this.#capturedFiles, snapshot, roots, sink);
    const count = damagedPages.reduce((sum, { first, last }) => sum + last - first + 1, 0);
    return count === 0
      ? {}
      : { damage: `${countWithNoun(count, 'page')} in the file "${PAGE_FILE}" cannot be read`, damagedPages };
  }

  async #inspectEntries(segment: SegmentLayout, name: string, snapshots: readonly SnapshotReport[]): Promise<void> {
    if (segment.isEmpty) return;
    const file = await this.#capturedFiles.open(this.#path(name), { mode: 'read' });
    for (let index = segment.firstIndex; index <= segment.lastIndex; index++) {
      const { term, type, offset, size } = segment.locate(index);
      const data = type === 'barrier' ? new Uint8Array(0) : await readExactly(file, offset, size);
      const content = type === 'barrier' ? {} : describeEntryData(type, data);
      const before = snapshots.find(snapshot => snapshot.index === index - 1);
      for (const database of before?.databases ?? []) this.#sizes.set(database.name, database.pages);
      const obstacle = this.#sizes.apply({ type, data });
      if (obstacle !== undefined) this.#incompatibleEntries[obstacle.kind] = { index, database: obstacle.database };
      if (content.configuration !== undefined) {
        this.#configurations.push({ index, configuration: content.configuration });
      }
      if (content.pageNumbers !== undefined) {
        const database = this.#countsFor(content.database!);
        if (content.part?.isLast !== false) database.transactions++;
        database.pageImages += content.pageNumbers.length;
      }
      this.#options.onEntry?.({ index, term, type, file: name, offset, size, checksum: 'ok', ...content });
    }
  }

  #countsFor(name: string): { transactions: number; pageImages: number } {
    return this.#databases.getOrInsert(name, { transactions: 0, pageImages: 0 });
  }

  async #sizeOf(name: string): Promise<number> {
    return (await this.#capturedFiles.open(this.#path(name), { mode: 'read' })).size();
  }

  #path(name: string): string {
    return this.#capturedFiles.join(this.#options.directory, name);
  }
}

/** Returns whether a file is a segment or a snapshot. Only these can be large enough to count toward progress. */
function isSegmentOrSnapshot(name: string): boolean {
  const kind = parseFileName(name)?.kind;
  return kind === 'closed' || kind === 'open' || kind === 'snapshot';
}

/** Surveys the closed segments, then the open ones, whose indexes continue from the last closed segment. */
export async function surveySegments(
  files: Files,
  directory: string,
  names: readonly string[],
  onRead: (size: number) => void,
): Promise<SurveyedSegment[]> {
  const closed: { name: string; first: number; last: number }[] = [];
  const open: { name: string; counter: number }[] = [];
  let snapshotIndex = 0;
  for (const name of names) {
    const parsed = parseFileName(name);
    if (parsed?.kind === 'closed') closed.push({ name, first: parsed.first, last: parsed.last });
    else if (parsed?.kind === 'open') open.push({ name, counter: parsed.counter });
    else if (parsed?.kind === 'snapshot') snapshotIndex = Math.max(snapshotIndex, parsed.index);
  }
  closed.sort((a, b) => a.first - b.first || a.last - b.last);
  open.sort((a, b) => a.counter - b.counter);
  const surveyed: SurveyedSegment[] = [];
  const add = async (name: string, first: number, last: number | undefined): Promise<number> => {
    const segment = await surveySegment(files, directory, name, first, last);
    surveyed.push(segment);
    onRead(segment.report.size);
    return segment.index.lastIndex;
  };
  for (const { name, first, last } of closed) await add(name, first, last);
  let lastIndex = Math.max(snapshotIndex, closed.at(-1)?.last ?? 0);
  for (const { name } of open) lastIndex = await add(name, lastIndex + 1, undefined);
  return surveyed;
}

/** Scans one segment file. `last` is the last index in the name of a closed segment, or undefined for an open segment. */
async function surveySegment(
  files: Files,
  directory: string,
  name: string,
  first: number,
  last: number | undefined,
): Promise<SurveyedSegment> {
  const file = await files.open(files.join(directory, name), { mode: 'read' });
  const size = await file.size();
  const index = new SegmentLayout(name, first);
  const terms = new Set<number>();
  let batches = 0;
  const scan = scanSegment(size, batch => {
    batches++;
    index.beginBatch(batch.offset);
    for (const entry of batch.entries) {
      index.add(entry.term, entry.type, entry.dataOffset, entry.dataSize);
      terms.add(entry.term);
    }
    index.end = batch.end;
  });
  const verdict = await runScan(file, scan);
  const endWords = describeScanResult(verdict);
  const whole = verdict.kind === 'complete' && index.lastIndex === last;
  const counted = `it ends at entry ${index.lastIndex}, but its name indicates ${last}`;
  const damage = last === undefined || whole ? undefined : verdict.kind === 'complete' ? counted : endWords;
  const report: SegmentReport = {
    file: name,
    kind: last === undefined ? 'open' : 'closed',
    size,
    used: index.end,
    firstIndex: first,
    lastIndex: index.lastIndex,
    batches,
    terms: [...terms],
    end: verdict.kind,
    endOffset: 'end' in verdict ? verdict.end : 0,
    endWords,
    ...(damage === undefined ? {} : { damage }),
  };
  return { report, index };
}

function describeEntryData(
  type: RaftEntryType,
  data: Uint8Array,
): Pick<EntryReport, 'command' | 'database' | 'pageNumbers' | 'part' | 'source' | 'configuration' | 'damage'> {
  try {
    if (type === 'change') return { configuration: decodeConfiguration(data) };
    const command = decodeCommand(data);
    switch (command.kind) {
      case 'frames': {
        const pageNumbers = pageNumbersOf(command);
        const part = command.part === undefined ? {} : { part: command.part };
        const source = command.source && { source: decodeUtf8(command.source) };
        return { command: 'frames', database: decodeUtf8(command.name), pageNumbers, ...part, ...source };
      }
      case 'open':
      case 'checkpoint':
        return { command: command.kind, database: decodeUtf8(command.name) };
      case 'undo':
        return { command: 'undo' };
    }
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    return { damage: error.message };
  }
}

const KNOWN_FILES: Readonly<Record<string, string>> = {
  'dqlite-lock': "lock file of a running node, C dqlite's or ours",
  'dqlite-node-id': 'says whose directory it is, until the log does',
  'dqlite-node-lock': 'lock file of a node of ours: it is running, or was killed',
  [PAGE_FILE]: 'the page file, which has the pages that root files refer to',
  [PAGES_SUSPECT_FILE]: 'the node has found a damaged page; the next start verifies all pages',
  'info.yaml': "id, address and role, of go-dqlite's application layer",
  'cluster.yaml': "addresses of the cluster, of go-dqlite's application layer",
  join: 'written while a node joins its cluster',
  'server-info': 'id and address, of C dqlite_server',
  'node-store': 'addresses of the cluster, of C dqlite_server',
  database: 'folder of the experimental disk mode of dqlite 1.13 to 1.18',
};

/** Describes a file for `otherFiles`. Returns undefined for metadata, segments and complete snapshots. */
function describeOtherFile(file: string, names: readonly string[]): string | undefined {
  const parsed = parseFileName(file);
  if (parsed === undefined) {
    if (/^metadata[12]$/.test(file)) return undefined;
    if (file.startsWith('torn-')) return 'a write that a crash interrupted, or damage; kept until the next clean start';
    if (file.startsWith('damaged-')) return 'damaged files that a start moved aside; delete them when you like';
    if (file.startsWith('corrupt-')) return 'a damaged segment that C dqlite set aside; its entries are lost to it';
    return KNOWN_FILES[file] ?? 'not a file of dqlite';
  }
  if (file === RESERVE_FILE) return 'space that a running node keeps for its log; the next start replaces it';
  if (parsed.kind === 'temporary') return 'left by an interrupted write; the next start removes it';
  if (parsed.kind === 'snapshotMeta' && !names.includes(file.slice(0, -META_SUFFIX.length))) {
    return 'of a snapshot that was not finished; the next start removes it';
  }
  return undefined;
}
