/**
 * Manages the SQLite file at a replicated path. The file is a copy of the cluster's database, and is only replaced by a
 * rename. A file that another program has written is never deleted or overwritten.
 */

import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { exportDatabase, SourceDatabase } from '../../recovery/index.ts';
import { openSource } from '../../recovery/source/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { parseToken } from '../../protocol/read-token.ts';
import { importCommandOf } from '../../drivers/sync/replicated/options.ts';
import type { FileCatalog } from '../catalog.ts';
import { isMarkedCopy, markCopy } from './copy-mark.ts';
import { CopyRecord, statSignature, syncDirectory, TEMP_PREFIX, WRITE_VERSION_OFFSET } from './copy-record.ts';
import type { CopyIdentity } from './copy-record.ts';
import { fingerprintOf } from './fingerprint.ts';
import { headerOf, hasContent } from '../../drivers/sync/file-header.ts';
import { ImportedOriginals, signatureWithWal } from './imported-originals.ts';
import { assertUnwrittenCopy, headerHashOf } from './invariants.ts';
import { transferTargetOf, type FilesOptions } from '../options.ts';
import type { ReplicatedFile } from '../patterns.ts';

/** An export fails if the leader sends nothing for this long, because it has hung or is unreachable. */
const STALL_TIMEOUT_MS = 15_000;
/** A temporary file that has not been written for this long is assumed to be left over from a crash. */
const ABANDONED_TEMP_AGE_MS = 600_000;
/** How many times to verify a file that changes during verification. The change may have been only a `touch`. */
const VERIFY_ATTEMPTS = 3;

/** Something other than dqlite-node has written to a replicated path. */
export class FileChanged extends Error {
  override readonly name = 'FileChanged';
  readonly file: string;

  constructor(file: string, message: string) {
    super(message);
    this.file = file;
  }
}

/** Whether any table has a row. False if the file cannot be read. */
async function hasRows(file: string): Promise<boolean> {
  try {
    const files = openSource(file);
    const source = await SourceDatabase.open(files).catch(() => undefined);
    try {
      const tables = source?.queryStrings("SELECT name FROM sqlite_schema WHERE rootpage > 0 AND type = 'table'") ?? [];
      return tables
        .flat()
        .some(name => source!.queryStrings(`SELECT 'row' FROM "${name.replaceAll('"', '""')}" LIMIT 1`).length > 0);
    } finally {
      source?.close();
      files.close();
    }
  } catch {
    return false;
  }
}

function isTokenAtLeast(token: string, other: string): boolean {
  const [one, two] = [parseToken(token), parseToken(other)];
  return one !== undefined && two !== undefined && one.clusterId === two.clusterId && one.index >= two.index;
}

const importedPathOf = (file: string, fingerprint: string): string => `${file}.imported-${fingerprint.slice(0, 8)}`;

/** Whether the file is a stub: an empty placeholder for a copy. A stub has modification time 0, which any write would change. */
function isStub(file: string): boolean {
  const stats = fs.statSync(file, { throwIfNoEntry: false });
  return stats?.size === 0 && stats.mtimeMs === 0;
}

function removeAbandonedTempFiles(directory: string): void {
  for (const name of fs.readdirSync(directory).filter(entry => entry.startsWith(TEMP_PREFIX))) {
    const file = path.join(directory, name);
    const writtenMs = fs.statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? Infinity;
    if (Date.now() - writtenMs > ABANDONED_TEMP_AGE_MS) fs.rmSync(file, { force: true });
  }
}

export class PublishedFile {
  readonly #options: FilesOptions;
  readonly #database: string;
  readonly #file: string;
  readonly record: CopyRecord;
  /** The directory for temporary files: the node's, if possible, so that a `cp -r` of the application's never sees one vanish. */
  #tempDirectory: string;
  #reportedDamage: string | undefined = undefined;

  constructor(options: FilesOptions, replicated: ReplicatedFile) {
    this.#options = options;
    this.#database = replicated.database;
    this.#file = replicated.file;
    this.record = new CopyRecord(options.node.directory, replicated);
    this.#tempDirectory = this.record.directory;
  }

  /**
   * Ensures that the path holds our copy or no file. Any other file is moved aside if the cluster has its content. The database
   * must exist. Rejects with `FileChanged` if the file has different content.
   */
  async verify(catalog: FileCatalog, attemptsLeft: number = VERIFY_ATTEMPTS): Promise<void> {
    const { record } = this;
    if (hasContent(`${this.#file}-wal`) && !fs.existsSync(this.#file)) await this.#resumeSetAside(catalog);
    if (record.state !== 'unknown') return;
    const stat = statSignature(this.#file);
    const signature = signatureWithWal(this.#file);
    const fingerprint = await fingerprintOf(this.#file).catch((error: unknown) => {
      if (error instanceof DqliteError) return undefined;
      throw error;
    });
    const published = record.read();
    const isTouched =
      published?.copies.some(copy => copy.fingerprint === fingerprint) === true && !hasContent(`${this.#file}-wal`);
    // Accept the original imported file only before the first copy is published. Later, it means that someone restored it.
    const isImported = async (content: string): Promise<boolean> =>
      (published === undefined && (await catalog.hasImported(this.#database, content))) ||
      // An imported original has the database's unused bytes, and a copy or an export has none.
      (await this.#databaseFingerprint(true)) === content ||
      (await this.#databaseFingerprint(false)) === content;
    // Reject our copy if it is in WAL mode: we publish in rollback mode, so another program is about to write to it.
    const isKnown =
      fingerprint !== undefined &&
      (isTouched ? headerOf(this.#file)[WRITE_VERSION_OFFSET] === 1 : await isImported(fingerprint));
    // Do not suggest importing the file if copies are off: it is then probably a template, even if it has rows.
    const suggestsImport = !isKnown && this.#options.hasCopies !== false && (await hasRows(this.#file));
    const mustRetry = await record.withLock(() => {
      // Another process has already replaced or moved the file.
      if (record.state !== 'unknown') return false;
      const isStable = statSignature(this.#file) === stat;
      if (!isStable && attemptsLeft > 1) return true;
      if (!isKnown || !isStable) throw this.#fileChangedError(suggestsImport);
      if (isTouched)
        record.write({ ...published, copies: [{ stat: stat!, fingerprint, header: headerHashOf(this.#file) }] });
      else this.#setAside(fingerprint, signature);
      return false;
    });
    if (mustRetry) await this.verify(catalog, attemptsLeft - 1);
  }

  /** Exports the database to get its fingerprint. A disk error becomes `FileChanged`: the file may have unreplicated writes. */
  async #databaseFingerprint(isRaw: boolean): Promise<string> {
    try {
      return await this.#withExport(async (_temporary, copy) => copy.fingerprint, isRaw);
    } catch (error) {
      if (error instanceof DqliteError) throw error;
      const message = `${this.#file} was written outside the cluster, and cannot be compared with the database ${this.#database}: ${messageOf(error)}`;
      throw new FileChanged(this.#file, `${message}\nTo keep the database, move the file elsewhere.`);
    }
  }

  #setAside(fingerprint: string, signature: string): void {
    const file = this.#file;
    const target = importedPathOf(file, fingerprint);
    new ImportedOriginals(this.#options.node.directory).add({ file: target, fingerprint, signature });
    this.record.setAppWritten(false);
    this.record.setMode(fs.statSync(file).mode);
    // Deleting the journal is safe: a file with a hot journal would have had no fingerprint.
    for (const suffix of ['-shm', '-journal']) fs.rmSync(file + suffix, { force: true });
    fs.renameSync(file, target);
    if (fs.existsSync(`${file}-wal`)) fs.renameSync(`${file}-wal`, `${target}-wal`);
    this.#options.report(
      `dqlite-node moved ${file} to ${target}. The cluster has its data. Keep the file until every process that had it open has stopped, also in other containers: dqlite-node reports later writes to it`,
    );
  }

  /** Finishes an interrupted `#setAside`: a crash between its two renames leaves the write-ahead log at the old path. */
  async #resumeSetAside(catalog: FileCatalog): Promise<void> {
    const file = this.#file;
    const target = importedPathOf(file, (await catalog.importRecordOf(this.#database))?.fingerprint ?? '');
    await this.record.withLock(() => {
      const isHalfMoved = fs.existsSync(target) && !fs.existsSync(`${target}-wal`) && fs.existsSync(`${file}-wal`);
      if (isHalfMoved && this.record.read() === undefined) fs.renameSync(`${file}-wal`, `${target}-wal`);
    });
  }

  /** Returns the error for a file that differs from the database. `suggestsImport` adds advice on importing the file instead. */
  #fileChangedError(suggestsImport: boolean): FileChanged {
    const file = this.#file;
    const cause =
      this.record.read() === undefined
        ? 'It may be an old copy, for example if the data directory is new'
        : 'It was written or replaced outside the cluster';
    return new FileChanged(
      file,
      `${file} differs from the database ${this.#database}. ${cause}.\n` +
        'Stop any process that writes to it. To keep the database, move the file and its -wal or -journal file elsewhere, and copy the rows that you need from it. Without "dqlite-node run", restart the application then.\n' +
        'If several machines share this directory, the file is an older copy from one of them: do not import it, and give each machine its own directory for the database.' +
        (suggestsImport
          ? `\nImporting the file instead DISCARDS every commit that it is missing, and a copy can be minutes old. To do that, run this command, and then move the file elsewhere: ${importCommandOf(this.#options.node, this.#database, file)} --replace`
          : ''),
    );
  }

  /** Whether the path has a copy with all commits up to a read token. */
  coversReadToken(token: string): boolean {
    return this.record.state === 'ours' && isTokenAtLeast(this.record.read()?.token ?? '', token);
  }

  /**
   * Exports a new copy and replaces the file with it, unless `isDeleted` reports a deletion during the export. `token` must
   * have been read before this call. Rejects like `verify`.
   */
  async publish(token: string, atMs: number, isDeleted: () => Promise<boolean>): Promise<void> {
    const { record } = this;
    const directory = path.dirname(this.#file);
    fs.mkdirSync(directory, { recursive: true });
    const requireKnown = (): void => {
      if (record.state === 'unknown') throw this.#fileChangedError(false);
    };
    const replace = (temporary: string, copy: CopyIdentity): void => {
      // Another process may already have published a copy that is at least as new.
      if (this.coversReadToken(token)) return;
      requireKnown();
      const previous = record.read();
      const present = isStub(this.#file) ? undefined : fs.statSync(this.#file, { throwIfNoEntry: false });
      const mode = present?.mode ?? record.mode;
      if (mode !== undefined) fs.chmodSync(temporary, mode);
      const current = previous?.copies.filter(({ stat }) => stat === statSignature(this.#file)) ?? [];
      record.markFormerPath();
      record.write({ token: previous?.token ?? '', atMs: previous?.atMs ?? 0, copies: [...current, copy] });
      // Check again, because another program may have written the file while the record was being flushed.
      requireKnown();
      assertUnwrittenCopy(record);
      fs.renameSync(temporary, this.#file);
      syncDirectory(directory);
      record.write({ token, atMs, copies: [copy] });
    };
    try {
      await this.#withExport(async (temporary, copy) => {
        const hadRecord = this.#options.hasCopies !== false && record.read() !== undefined;
        // Check the record too: a local process that deletes the database after the `isDeleted` check removes the record.
        const isDiscarded = (): boolean => hadRecord && record.read() === undefined;
        if (!(await isDeleted())) await record.withLock(() => isDiscarded() || replace(temporary, copy));
      });
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EXDEV' || this.#tempDirectory === directory) throw error;
      this.#tempDirectory = directory;
      await this.publish(token, atMs, isDeleted);
    }
  }

  async #withExport<T>(use: (temporary: string, copy: CopyIdentity) => Promise<T>, isRaw = false): Promise<T> {
    fs.mkdirSync(this.record.directory, { recursive: true, mode: 0o700 });
    removeAbandonedTempFiles(this.#tempDirectory);
    const temporary = path.join(this.#tempDirectory, TEMP_PREFIX + randomUUID());
    try {
      const { warning } = await exportDatabase({
        ...transferTargetOf(this.#options, this.#database),
        path: temporary,
        force: true,
        onProgress: () => {},
        stallMs: STALL_TIMEOUT_MS,
        isRaw,
      });
      if (warning !== undefined && warning !== this.#reportedDamage) this.#options.report(`dqlite-node: ${warning}`);
      this.#reportedDamage = warning;
      markCopy({ database: this.#database, file: temporary });
      return await use(temporary, {
        stat: statSignature(temporary)!,
        fingerprint: await fingerprintOf(temporary),
        header: headerHashOf(temporary),
      });
    } finally {
      fs.rmSync(temporary, { force: true });
    }
  }

  /** Puts a stub at the path if it has no file, so that a directory listing shows the database. */
  createStub(): void {
    const file = this.#file;
    if (fs.existsSync(file)) return;
    try {
      fs.mkdirSync(path.dirname(file), { recursive: true });
      // Set the time through the descriptor, so that it cannot affect a copy that another process publishes meanwhile.
      const descriptor = fs.openSync(file, 'wx');
      try {
        fs.futimesSync(descriptor, 0, 0);
      } finally {
        fs.closeSync(descriptor);
      }
    } catch {
      // Ignore the error: the directory may be read-only, and the application can run without the stub.
    }
  }

  removeStub(): void {
    if (isStub(this.#file)) fs.rmSync(this.#file, { force: true });
  }

  #deleteCopy(): void {
    assertUnwrittenCopy(this.record);
    fs.rmSync(this.#file, { force: true });
  }

  /** Removes our copy when publishing is off, so that it cannot go stale. A file that only a glob lists is replaced by a stub. */
  async removeCopy(): Promise<void> {
    const { record } = this;
    if (record.read() !== undefined) {
      await record.withLock(() => {
        if (record.state === 'ours') this.#deleteCopy();
        record.remove();
      });
    }
    if (!this.#options.files.isListedByPath(this.#file)) this.createStub();
  }

  /** Moves the file aside if it was published from another data directory, and the cluster does not have its database. */
  async discardLeftover(catalog: FileCatalog): Promise<void> {
    const [database, file] = [this.#database, this.#file];
    const isLeftover = (): boolean =>
      this.record.read() === undefined && (isStub(file) || isMarkedCopy({ database, file }));
    // Check again, because another process may have created the database and published it meanwhile.
    if (isLeftover() && !(await catalog.exists(database)) && isLeftover())
      await this.discard(true, 'it is a copy of a database that this cluster does not have, as after a restore');
  }

  /**
   * Removes the local files of a deleted database. An unknown file is moved aside if it may be an old copy, and kept if it
   * appeared after the deletion. At startup (`isStarting`), its age is unknown, so it counts as a possible old copy.
   */
  async discard(isStarting = false, reason = 'the application has deleted its database'): Promise<void> {
    const { record } = this;
    const file = this.#file;
    await record.withLock(() => {
      const { state } = record;
      const mayBeOld = record.appWriteTimeMs === undefined && (isStarting || record.read() !== undefined);
      this.removeStub();
      if (state === 'ours') this.#deleteCopy();
      else if (state === 'unknown' && mayBeOld) {
        const target = `${file}.deleted-${randomUUID().slice(0, 8)}`;
        for (const suffix of ['-wal', '-journal', ''])
          if (fs.existsSync(file + suffix)) fs.renameSync(file + suffix, target + suffix);
        this.#options.report(
          `dqlite-node moved ${file} to ${target}, because ${reason}. To restore the database from this file, use "dqlite-node import"`,
        );
      }
      record.remove();
    });
  }
}
