/**
 * Imports an application's existing files once for the whole cluster. The data may be on only one machine, so on the first start
 * with a new DQLITE_REPLICATE entry, every machine waits until all machines have reported their files.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { findProcessWithOpenFile } from '../../base/host/processes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { maySucceedLater } from '../../base/lib/retryable.ts';
import { FileCatalog, type ReportedFile } from '../catalog.ts';
import { CopyRecord } from './copy-record.ts';
import { statSignatureOf, statsOf } from '../files/disk.ts';
import { fingerprintOf } from './fingerprint.ts';
import type { FilesOptions } from '../options.ts';
import type { ReplicatedFile } from '../patterns.ts';
import { PublishedFile } from './published-file.ts';
import { machinesWithFiles } from '../voting-only.ts';

const POLL_MS = 100;
/** A wait is reported to the user only after it has lasted this long. */
const REPORT_WAIT_AFTER_MS = 1000;
/** How long an application waits for another process to close a file that it wants to import. */
const CLOSE_WAIT_MS = 10_000;
const OPEN_FILE_POLL_MS = 500;

export interface ImportFilesOptions extends FilesOptions {
  readonly signal?: AbortSignal;
  /** Describes any sign that the application is still running outside the cluster. Checking for open files is not enough. */
  readonly findApplication?: () => Promise<string | undefined>;
  /** Called repeatedly during a wait. */
  readonly onWait?: (what: string) => void;
  /** Called if the cluster has already completed the first start for these files. */
  readonly onLaterStart?: () => void;
  /** Whether the cluster may depend on this node's vote. If so, a conflict waits for the operator instead of failing. */
  readonly mustKeepNode?: () => boolean;
}

/** Imports the local database files. Rejects if they differ between machines, or from the cluster's databases. */
export async function importFiles(options: ImportFilesOptions): Promise<void> {
  let reported = '';
  const startMs = performance.now();
  const onWait = (what: string): void => {
    if (performance.now() - startMs < REPORT_WAIT_AFTER_MS) return;
    options.onWait?.(what);
    if (what !== reported) options.report(`dqlite-node is waiting for ${what}`);
    reported = what;
  };
  for (;;) {
    let catalog: FileCatalog | undefined;
    try {
      catalog = await FileCatalog.open(options);
      await catalog.resetIfPathsChanged();
      for (const dbFile of await catalog.filterDeleted(options.files.candidateFiles()))
        await new PublishedFile(options, dbFile).discard(true);
      const entries = await catalog.entriesAwaitingFirstStart();
      // A first start does import copies, because they may be all that is left of a cluster.
      for (const dbFile of options.files.candidateFiles())
        if (!entries.includes(options.files.entryOf(dbFile.file)!))
          await new PublishedFile(options, dbFile).discardLeftover(catalog);
      if (entries.length > 0) await runFirstStart(options, catalog, entries, onWait);
      else options.onLaterStart?.();
      const files: ReplicatedFile[] = [];
      for (const dbFile of options.files.nonEmptyFiles()) {
        // A file that the application has written but never opened is a backup, not a database.
        const isAppWritten = new CopyRecord(options.node.directory, dbFile).appWriteTimeMs !== undefined;
        if (!isAppWritten || (await catalog.exists(dbFile.database))) files.push(dbFile);
      }
      await waitUntilClosed(options, files, onWait);
      for (const dbFile of files) await importOrVerify(options, catalog, dbFile);
      return;
    } catch (error) {
      if (!maySucceedLater(error)) throw error;
      onWait(`the cluster: ${error.message}`);
    } finally {
      await catalog?.close();
    }
    await sleep(POLL_MS, undefined, { signal: options.signal });
  }
}

/** Returns a string that changes when one of the files is written, replaced or removed. */
export const signatureOfFiles = (files: readonly ReplicatedFile[]): string =>
  files.map(({ file }) => statSignatureOf(statsOf(file))).join();

function describeOpenFile(files: readonly ReplicatedFile[]): string | undefined {
  const open = findProcessWithOpenFile(files.map(({ file }) => file));
  return open && `${open.file} is still open in another process (${open.pid})`;
}

/** Waits until no other process has the original files open. The import renames them, so later writes would be silently lost. */
async function waitUntilClosed(
  options: ImportFilesOptions,
  files: readonly ReplicatedFile[],
  onWait: (what: string) => void,
): Promise<void> {
  const originals = files.filter(dbFile => new CopyRecord(options.node.directory, dbFile).read() === undefined);
  if (originals.length === 0) return;
  for (;;) {
    const blocker = describeOpenFile(originals) ?? (await options.findApplication?.());
    if (blocker === undefined) return;
    onWait(`the old application to stop before the import: ${blocker}`);
    await sleep(OPEN_FILE_POLL_MS, undefined, { signal: options.signal });
  }
}

/** Waits until other processes close a file that must be imported, or one of them starts the import. Rejects on timeout. */
export async function requireClosed(catalog: FileCatalog, dbFile: ReplicatedFile): Promise<void> {
  for (
    const endMs = performance.now() + CLOSE_WAIT_MS;
    !(await catalog.exists(dbFile.database));
    await sleep(POLL_MS)
  ) {
    const blocker = describeOpenFile([dbFile]);
    if (blocker === undefined || (await catalog.importRecordOf(dbFile.database)) !== undefined) return;
    if (performance.now() > endMs)
      throw new DqliteError('CONFIGURATION', blocker, { hint: 'stop it, so that the file can be imported' });
  }
}

/** Imports a local file if the cluster has no database for it. Then verifies that the file does not differ from the database. */
export async function importOrVerify(
  options: ImportFilesOptions,
  catalog: FileCatalog,
  dbFile: ReplicatedFile,
): Promise<void> {
  if (!(await catalog.exists(dbFile.database))) {
    await catalog.import({ ...dbFile, fingerprint: await fingerprintOf(dbFile.file) }, options.signal);
  }
  await new PublishedFile(options, dbFile).verify(catalog);
}

async function reportLocalFiles(
  options: ImportFilesOptions,
  catalog: FileCatalog,
  localFiles: () => ReplicatedFile[],
  onWait: (what: string) => void,
): Promise<{ readonly files: ReportedFile[]; readonly signatures: string }> {
  await waitUntilClosed(options, localFiles(), onWait);
  const signatures = signatureOfFiles(localFiles());
  const files: ReportedFile[] = [];
  for (const dbFile of localFiles()) {
    // Skip databases that already exist, because their copies on different machines can legitimately differ in age.
    if (!(await catalog.exists(dbFile.database)))
      files.push({ ...dbFile, fingerprint: await fingerprintOf(dbFile.file) });
  }
  await catalog.reportFiles(files);
  return { files, signatures };
}

async function runFirstStart(
  options: ImportFilesOptions,
  catalog: FileCatalog,
  entries: readonly string[],
  onWait: (what: string) => void,
): Promise<void> {
  const { address, join = [address] } = options.node;
  const isNew = ({ file }: ReplicatedFile): boolean => entries.includes(options.files.entryOf(file)!);
  const localFiles = (): ReplicatedFile[] => options.files.nonEmptyFiles().filter(isNew);
  let own = await reportLocalFiles(options, catalog, localFiles, onWait);
  let hasConflict = false;
  /** Advances the import. Returns a description of what it is waiting for, or undefined if it is complete. */
  const step = async (): Promise<string | undefined> => {
    if ((await catalog.entriesAwaitingFirstStart()).length === 0 || (await hasManualImport(catalog, isNew)))
      return undefined;
    // The operator resolves a conflict by moving or replacing files.
    if (hasConflict && signatureOfFiles(localFiles()) !== own.signatures)
      own = await reportLocalFiles(options, catalog, localFiles, onWait);
    const reports = await catalog.filesByMachine();
    if (!reports.has(address)) await catalog.reportFiles(own.files);
    const machines = await machinesWithFiles(options.connect, join);
    // Compare counts rather than addresses, because the join list may spell the addresses differently.
    if (reports.size < machines.length) {
      const silent = machines.filter(other => !reports.has(other));
      return `${silent.join(', ')} to report their database files. If the application is not starting there already, start it with the same list of files. Leave a machine that only votes out of the join list`;
    }
    const difference = findContentConflict(reports);
    hasConflict = difference !== undefined;
    if (difference !== undefined) {
      if (options.mustKeepNode?.() === true)
        return `a choice: ${difference.message}. Keep the file on the machine with the correct data, and move it elsewhere on the others, with its -wal file`;
      await catalog.recordStartFailure();
      throw difference;
    }
    await waitUntilClosed(options, own.files, onWait);
    for (const dbFile of own.files) await catalog.import(dbFile, options.signal);
    for (const [other, files] of reports) {
      for (const { database, file } of files)
        if (!(await catalog.exists(database))) return `${other} to import ${file}`;
    }
    return undefined;
  };
  for (let missing = await step(); missing !== undefined; missing = await step()) {
    onWait(missing);
    await sleep(POLL_MS, undefined, { signal: options.signal });
  }
  await catalog.markStarted();
}

/** Whether a database was imported manually or created without the hook. If so, the operator has already chosen the data. */
async function hasManualImport(catalog: FileCatalog, isNew: (dbFile: ReplicatedFile) => boolean): Promise<boolean> {
  for (const { database } of (await catalog.listReplicated()).filter(isNew))
    if ((await catalog.importRecordOf(database)) === undefined) return true;
  return false;
}

function findContentConflict(reports: ReadonlyMap<string, readonly ReportedFile[]>): DqliteError | undefined {
  const first = new Map<string, ReportedFile & { readonly address: string }>();
  for (const [address, files] of reports) {
    for (const dbFile of files) {
      const other = first.getOrInsert(dbFile.database, { ...dbFile, address });
      if (other.fingerprint === dbFile.fingerprint) continue;
      const message = `${other.file} on ${other.address} and ${dbFile.file} on ${address} have different contents, so nothing was imported`;
      return new DqliteError('CONFIGURATION', message, {
        hint: 'keep the file on the machine with the correct data, move it elsewhere on the others, and restart all machines',
      });
    }
  }
  return undefined;
}
