/**
 * Intercepts `node:fs` for replicated paths. A published file is updated before the application reads it. Overwriting it fails,
 * because that would not affect the database. Deleting it fails too or, if allowed, deletes the database.
 */

import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import { constants, tmpdir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { isBytes } from '../../base/lib/bytes.ts';
import { isUrl } from '../../base/host/realm.ts';
import { directoryPrefixOf } from '../../recovery/source/canonical-path.ts';
import type { ReplicatedFile } from '../patterns.ts';
import type { DatabaseFileManager } from './file-manager.ts';

/** How a function uses a path. `tree` reads a file or directory, `remove` deletes or moves it, and `merge` copies onto it. */
type PathUse = 'test' | 'stat' | 'read' | 'merge' | 'tree' | 'open' | 'change' | 'remove';

/** How each `node:fs` function uses its leading path arguments. Streams are covered because they call `open`. */
const PATH_USES: Readonly<Record<string, readonly PathUse[]>> = {
  exists: ['test'],
  access: ['test'],
  stat: ['stat'],
  lstat: ['stat'],
  readFile: ['read'],
  openAsBlob: ['read'],
  open: ['open'],
  copyFile: ['read', 'change'],
  cp: ['tree', 'merge'],
  link: ['read', 'change'],
  rename: ['remove', 'change'],
  unlink: ['change'],
  rm: ['remove'],
  rmdir: ['remove'],
  truncate: ['change'],
  writeFile: ['change'],
  appendFile: ['change'],
};

const DIRECTORY_USES: ReadonlySet<PathUse> = new Set(['tree', 'remove', 'merge']);

export type FileFunction = (...values: unknown[]) => unknown;

export function pathOf(value: unknown): string | undefined {
  if (isUrl(value)) return value.protocol === 'file:' ? fileURLToPath(value) : undefined;
  if (isBytes(value)) return Buffer.from(value).toString();
  return typeof value === 'string' ? value : undefined;
}

/** Whether `open` flags truncate the file. Other write modes are allowed: applications use them to check that a file is writable. */
export const hasTruncateFlag = (flags: unknown): boolean =>
  typeof flags === 'number' ? (flags & fs.constants.O_TRUNC) !== 0 : typeof flags === 'string' && flags.includes('w');

const hasAppendFlag = (flags: unknown): boolean => typeof flags === 'string' && flags.includes('a');

/** Whether `open` can write to an existing file. */
const opensForWriting = (flags: unknown): boolean =>
  typeof flags === 'number'
    ? (flags & (fs.constants.O_WRONLY | fs.constants.O_RDWR)) !== 0 && (flags & fs.constants.O_EXCL) === 0
    : typeof flags === 'string' && /^[^x]*[aw+][^x]*$/.test(flags);

/** Whether the call fails if its target exists. */
function isExclusiveCreation(name: string, values: readonly unknown[]): boolean {
  const { COPYFILE_EXCL, O_CREAT, O_EXCL } = fs.constants;
  if (name === 'copyFile') return typeof values[2] === 'number' && (values[2] & COPYFILE_EXCL) !== 0;
  if (!['open', 'writeFile', 'appendFile'].includes(name)) return name === 'link';
  const flags = name === 'open' ? values[1] : (values[2] as { readonly flag?: unknown } | null | undefined)?.flag;
  if (typeof flags === 'number') return (flags & O_CREAT) !== 0 && (flags & O_EXCL) !== 0;
  return typeof flags === 'string' && flags.includes('x');
}

/**
 * Throws the error of a call that would also fail on an ordinary database file, because applications handle these codes.
 * The call itself must not run: it would succeed if this machine has no copy at the path.
 */
function throwOrdinaryError(name: string, given: string, values: readonly unknown[]): void {
  const hasSource = ['copyFile', 'link', 'rename'].includes(name);
  const first = pathOf(values[0]) ?? given;
  const fail = (code: 'EEXIST' | 'ENOENT', text: string): never => {
    const syscall = hasSource ? name.toLowerCase() : 'open';
    const message = `${code}: ${text}, ${syscall} '${first}'${hasSource ? ` -> '${given}'` : ''}`;
    const details = { errno: -constants.errno[code], code, syscall, path: first, ...(hasSource && { dest: given }) };
    throw Object.assign(new Error(message), details);
  };
  const isTarget = hasSource && given === pathOf(values[1]);
  if (isTarget && !fs.lstatSync(first, { throwIfNoEntry: false })) fail('ENOENT', 'no such file or directory');
  if (isExclusiveCreation(name, values)) fail('EEXIST', 'file already exists');
}

function fileKindOf(file: string): 'directory' | 'link' | 'file' | undefined {
  try {
    const stats = fs.lstatSync(file);
    return stats.isDirectory() ? 'directory' : stats.isSymbolicLink() ? 'link' : 'file';
  } catch {
    // Ignore the error, because the application's own call will report it.
    return undefined;
  }
}

/** Whether the path represents a replicated database. False for a file that predates the first copy, so that it can be moved. */
function isDatabasePath(manager: DatabaseFileManager, dbFile: ReplicatedFile): boolean {
  const state = manager.verifiedStateOf(dbFile);
  return state !== 'unknown' && ((state === 'ours' && !manager.mayDelete) || manager.hasDatabase(dbFile));
}

/**
 * Resolves `..` after following symbolic links, as the operating system does. Returns undefined if the path neither exists nor
 * can be created, in which case the call fails or has no effect.
 */
function resolveParentSegments(given: string): string | undefined {
  const [, head, tail = ''] = /^(.*(?<=^|[/\\])\.\.)([/\\].*)?$/s.exec(given) ?? [];
  let file = '';
  try {
    file = head === undefined ? given : fs.realpathSync.native(head) + tail;
    fs.lstatSync(file);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') return undefined;
  }
  return file || undefined;
}

/** Whether Node.js accepts the options of a deleting call. Probes with a missing path, because options are validated first. */
function hasValidOptions(name: string, options: unknown): boolean {
  try {
    if (name !== 'unlink' && typeof options !== 'function')
      (name === 'rm' ? fs.rmSync : fs.rmdirSync)(path.join(tmpdir(), randomUUID()), options as undefined);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ENOENT';
  }
  return true;
}

/** Whether the call is certain to delete the file at the path. Deleting a symbolic link does not delete its target. */
function isCertainDeletion(name: string, given: string, values: readonly unknown[]): boolean {
  const trimmed = given.replace(/(?<=.)[/\\]+$/, '');
  const kind = fileKindOf(trimmed);
  const isRecursive = (values[1] as fs.RmOptions | null | undefined)?.recursive === true;
  const isDots = ['.', '..'].includes(path.basename(pathOf(values[0]) ?? ''));
  if (kind === 'link' || isDots || !['unlink', 'rm', 'rmdir'].includes(name)) return false;
  if (!hasValidOptions(name, values[1])) return false;
  return kind === 'directory' || trimmed !== given ? name !== 'unlink' && isRecursive : name !== 'rmdir';
}

/** Throws EROFS if an affected file is a database, unless the call is an allowed deletion, which deletes the database. */
function guardChange(
  manager: DatabaseFileManager,
  name: string,
  given: string,
  values: readonly unknown[],
  affected: readonly ReplicatedFile[],
): void {
  for (const dbFile of affected) {
    if (!isDatabasePath(manager, dbFile)) continue;
    throwOrdinaryError(name, given, values);
    const isDeletion = isCertainDeletion(name, given, values);
    if (!isDeletion || !manager.mayDelete) {
      const advice = isDeletion
        ? 'To let the application delete databases, use --allow-delete or DQLITE_ALLOW_DELETE=1'
        : 'To replace the database, use "dqlite-node import --replace"';
      const message = `EROFS: ${dbFile.file} is a copy of the replicated database ${dbFile.database}, so ${name} cannot change it. ${advice}`;
      throw Object.assign(new Error(message), { code: 'EROFS', syscall: name, path: given });
    }
    fs.mkdirSync(path.dirname(dbFile.file), { recursive: true });
    fs.accessSync(path.dirname(dbFile.file), fs.constants.W_OK);
    manager.delete(dbFile);
    // Leave an empty file at the path, so that the application's own call does not fail with ENOENT.
    fs.closeSync(fs.openSync(dbFile.file, 'a'));
  }
}

/** Must be called after the application writes a file or directory. Synchronously imports files that replace deleted databases. */
export function importAfterWrite(manager: DatabaseFileManager, given: string): void {
  const { files } = manager;
  if (!manager.mayDelete) return;
  manager.unguarded(() => {
    if (fileKindOf(given) === 'directory') manager.restore(files.filesIn(given));
    else if (files.mayMatch(given)) manager.restore([files.find(given) ?? []].flat());
  });
}

const copyOptionsOf = (values: readonly unknown[]): fs.CopyOptions => values[2] ?? {};

/** Wraps the filter of a `cp` call to check each file that it accepts, because only the filter knows which files are copied. */
function guardCopyFilter(manager: DatabaseFileManager, values: unknown[]): void {
  const options = copyOptionsOf(values);
  const { filter } = options;
  if (typeof filter !== 'function') return;
  const guardedFilter: typeof filter = (source, target) => {
    const check = (isCopied: boolean): boolean => {
      if (isCopied && manager.files.mayMatch(target))
        manager.unguarded(() => interceptPath(manager, 'cp', 'change', target, values));
      return isCopied;
    };
    const verdict = filter(source, target);
    return verdict instanceof Promise ? verdict.then(check) : check(verdict);
  };
  values[2] = { ...options, filter: guardedFilter };
}

/** Returns the replicated files that a call deletes or overwrites. */
function filesAffectedBy(
  manager: DatabaseFileManager,
  use: PathUse,
  given: string,
  values: readonly unknown[],
): readonly ReplicatedFile[] {
  const { files } = manager;
  const kind = use === 'change' ? 'file' : fileKindOf(given);
  const dbFile = kind !== 'directory' && !/[/\\]$/.test(given) && files.mayMatch(given) ? files.find(given) : undefined;
  if (dbFile !== undefined) return [dbFile];
  const isMissingTree = kind === undefined && (use === 'merge' || (values[1] as fs.RmOptions | undefined)?.recursive);
  if ((kind !== 'directory' && isMissingTree !== true) || !files.mayContain(given)) return [];
  const below = manager.databasesBelow(given);
  if (use === 'remove') return below;
  const [source = '', target] = [pathOf(values[0]), directoryPrefixOf(given)];
  return below.filter(({ file }) => fs.existsSync(path.join(source, path.relative(target, file))));
}

/** Checks one path argument. Returns a replacement for `given`, or undefined. May change the flags of `open` in `values`. */
export function interceptPath(
  manager: DatabaseFileManager,
  name: string,
  use: PathUse,
  given: string,
  values: unknown[],
): string | undefined {
  const { files } = manager;
  if (use === 'open' && hasTruncateFlag(values[1])) return interceptPath(manager, name, 'change', given, values);
  const dbFile = files.mayMatch(given) ? files.find(given) : undefined;
  if (use === 'change' || use === 'remove' || use === 'merge') {
    const { force = true, filter } = name === 'cp' ? copyOptionsOf(values) : {};
    if (use === 'merge' && typeof filter === 'function') return undefined;
    // Unlike other functions, `cp` resolves ".." textually, without following symbolic links.
    const target = use === 'merge' ? given : resolveParentSegments(given);
    if (target === undefined) return undefined;
    const affected = filesAffectedBy(manager, use, target, values);
    guardChange(manager, name, target, values, force ? affected : affected.filter(({ file }) => !fs.existsSync(file)));
    if (isExclusiveCreation(name, values) && fileKindOf(target) !== undefined) return undefined;
    if (dbFile !== undefined && use !== 'remove' && name !== 'unlink') manager.markAppWritten(dbFile);
  } else if (dbFile === undefined) {
    if (use === 'tree' && files.mayContain(given)) manager.refresh(undefined);
  } else {
    if (use === 'open' && isExclusiveCreation(name, values) && isDatabasePath(manager, dbFile))
      throwOrdinaryError(name, given, values);
    // Open a database's copy read-only, so that writes fail instead of changing only the copy.
    const isWriter = use === 'open' && opensForWriting(values[1]) && isDatabasePath(manager, dbFile);
    const isProbe = use === 'test' || use === 'stat' || (use === 'open' && hasAppendFlag(values[1]));
    if (isWriter) values[1] = 'r';
    // If copies are off, show a placeholder, or the application would find no file and initialize a new database.
    if (!manager.hasCopies && isProbe) return use === 'open' && !isWriter ? undefined : manager.placeholderOf(dbFile);
    if (use !== 'test' || manager.stateOf(dbFile) !== 'ours') manager.refresh(dbFile);
    // Called for its side effect: it removes the copy if another machine has deleted the database.
    else if (manager.mayDelete) manager.hasDatabase(dbFile);
  }
  return undefined;
}

export type CallStyle = 'sync' | 'callback' | 'promise';

/** The default callback of `fs.close`. */
export function throwIfError(error: unknown): void {
  if (error) throw error as Error;
}

/** Runs `call`, and then `done` if it succeeds. An error from `done` is reported as the call's error. */
function runWithSuccessHook(
  style: CallStyle,
  values: unknown[],
  call: () => unknown,
  done: (result: unknown) => void,
): unknown {
  const finish = (result: unknown): unknown => (done(result), result);
  if (style === 'sync') return finish(call());
  if (style === 'promise') return (call() as Promise<unknown>).then(finish);
  const callback = values.at(-1);
  if (typeof callback !== 'function') return call();
  values[values.length - 1] = (error: unknown, ...results: unknown[]): unknown => {
    try {
      if (!error) done(results[0]);
    } catch (failure) {
      return callback(failure);
    }
    return callback(error, ...results);
  };
  return call();
}

/** Returns the absolute path of the file or directory whose entire content the call replaces, if any. */
function writeTargetOf(name: string, values: readonly unknown[]): string | undefined {
  const isFirst = name === 'writeFile' || (name === 'open' && hasTruncateFlag(values[1]));
  const file = isFirst || PATH_USES[name]!.length === 2 ? pathOf(values[isFirst ? 0 : 1]) : undefined;
  return file && path.resolve(file);
}

/** Paths of files that are open for writing, by descriptor. On close, such a file may replace a deleted database. */
const openWrittenFiles = new Map<unknown, string>();

function importOnClose(manager: DatabaseFileManager, file: string, opened: unknown): void {
  if (typeof opened === 'number') return void openWrittenFiles.set(opened, file);
  const handle = opened as fs.promises.FileHandle;
  const close = handle.close.bind(handle);
  handle.close = () => close().then(() => importAfterWrite(manager, file));
}

function guardedClose(manager: DatabaseFileManager, original: FileFunction, style: CallStyle): FileFunction {
  return new Proxy(original, {
    apply(target, self, values: unknown[]) {
      const file = openWrittenFiles.get(values[0]);
      if (!openWrittenFiles.delete(values[0])) return Reflect.apply(target, self, values);
      if (style === 'callback') values[1] ??= throwIfError;
      const call = (): unknown => Reflect.apply(target, self, values);
      return runWithSuccessHook(style, values, call, () => importAfterWrite(manager, file!));
    },
  });
}

/** Wraps a `node:fs` function with the checks. Their errors are thrown, rejected or passed to the callback, like the original's. */
function guardFunction(
  manager: DatabaseFileManager,
  name: string,
  original: FileFunction,
  style: CallStyle,
): FileFunction {
  return new Proxy(original, {
    apply(target, self, values: unknown[]) {
      // Without a callback, the call throws before it does anything.
      const isInvalid = style === 'callback' && typeof values.at(-1) !== 'function';
      if (manager.isUnguarded || (isInvalid && ['unlink', 'rm', 'rmdir'].includes(name)))
        return Reflect.apply(target, self, values);
      let isReplicated = false;
      try {
        if (name === 'cp') guardCopyFilter(manager, values);
        for (const [i, use] of PATH_USES[name]!.entries()) {
          const file = pathOf(values[i]);
          if (file === undefined || (!DIRECTORY_USES.has(use) && !manager.files.mayMatch(file))) continue;
          isReplicated = true;
          values[i] = manager.unguarded(() => interceptPath(manager, name, use, file, values)) ?? values[i];
        }
      } catch (error) {
        const callback = values.at(-1);
        if (style === 'promise') return Promise.reject(error);
        // Throw for `exists`: its callback takes no error, and `false` would look like a missing database.
        if (style === 'sync' || name === 'exists' || typeof callback !== 'function') throw error;
        return process.nextTick(callback, error);
      }
      // Suspend interception: `node:fs` functions call each other, and one refresh is enough.
      const apply = (): unknown => Reflect.apply(target, self, values);
      const call = (): unknown => (isReplicated && name !== 'cp' ? manager.unguarded(apply) : apply());
      const file = isReplicated && manager.mayDelete ? writeTargetOf(name, values) : undefined;
      if (file === undefined) return call();
      const done = (result: unknown): void =>
        name === 'open' ? importOnClose(manager, file, result) : importAfterWrite(manager, file);
      return runWithSuccessHook(style, values, call, done);
    },
  });
}

export function guardFiles(manager: DatabaseFileManager): void {
  const patch = (api: object, key: string, name: string, style: CallStyle): void => {
    const original: unknown = Reflect.get(api, key);
    if (typeof original === 'function')
      Reflect.set(api, key, guardFunction(manager, name, original as FileFunction, style));
  };
  for (const name of Object.keys(PATH_USES)) {
    patch(fs, name, name, name === 'openAsBlob' ? 'promise' : 'callback');
    patch(fs, `${name}Sync`, name, 'sync');
    patch(fs.promises, name, name, 'promise');
  }
  if (!manager.mayDelete) return;
  Reflect.set(fs, 'close', guardedClose(manager, fs.close as FileFunction, 'callback'));
  Reflect.set(fs, 'closeSync', guardedClose(manager, fs.closeSync as FileFunction, 'sync'));
}
