/**
 * Intercepts `node:fs` for replicated paths. A published file is updated before the application reads it. Overwriting it fails,
 * because that would not affect the database. Deleting it fails too, unless deletion is allowed, in which case it deletes the
 * database.
 */

import assert from 'node:assert';
import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { prefixOf, type ReplicatedFile } from '../patterns.ts';
import type { Keeper } from './keeper.ts';

/** How a function uses a path. `tree` reads a file or directory, `remove` deletes or moves it, and `merge` copies onto it. */
type Use = 'test' | 'stat' | 'read' | 'merge' | 'tree' | 'open' | 'change' | 'remove';

/** How each `node:fs` function uses its leading path arguments. Streams are covered because they call `open`. */
const USES: Readonly<Record<string, readonly Use[]>> = {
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

const ON_DIRECTORIES: ReadonlySet<Use> = new Set(['tree', 'remove', 'merge']);

type FileFunction = (...values: unknown[]) => unknown;

export function pathOf(value: unknown): string | undefined {
  if (value instanceof URL) return value.protocol === 'file:' ? fileURLToPath(value) : undefined;
  if (value instanceof Uint8Array) return Buffer.from(value).toString();
  return typeof value === 'string' ? value : undefined;
}

/** Whether `open` flags truncate the file. Other write modes are allowed: applications use them to check that a file is writable. */
export const truncates = (flags: unknown): boolean =>
  typeof flags === 'number' ? (flags & fs.constants.O_TRUNC) !== 0 : typeof flags === 'string' && flags.includes('w');

const appends = (flags: unknown): boolean => typeof flags === 'string' && flags.includes('a');

/** Whether `open` can write to an existing file. */
const writes = (flags: unknown): boolean =>
  typeof flags === 'number'
    ? (flags & (fs.constants.O_WRONLY | fs.constants.O_RDWR)) !== 0 && (flags & fs.constants.O_EXCL) === 0
    : typeof flags === 'string' && /^[^x]*[aw+][^x]*$/.test(flags);

function kindOf(file: string): 'directory' | 'link' | 'file' | undefined {
  try {
    const stats = fs.lstatSync(file);
    return stats.isDirectory() ? 'directory' : stats.isSymbolicLink() ? 'link' : 'file';
  } catch {
    // Ignore the error, because the application's own call will report it.
    return undefined;
  }
}

/** Whether the path represents a replicated database. A foreign file at the path does not, so the application may move it. */
function standsForDatabase(keeper: Keeper, one: ReplicatedFile): boolean {
  const state = keeper.verifiedStateOf(one);
  return state !== 'unknown' && ((state === 'ours' && !keeper.mayDelete) || keeper.hasDatabase(one));
}

/**
 * Resolves `..` after following symbolic links, as the operating system does. Returns undefined if the path neither exists nor
 * can be created, in which case the call fails or has no effect.
 */
function physical(given: string): string | undefined {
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
function deletes(name: string, given: string, values: readonly unknown[]): boolean {
  const trimmed = given.replace(/(?<=.)[/\\]+$/, '');
  const kind = kindOf(trimmed);
  const isRecursive = (values[1] as fs.RmOptions | null | undefined)?.recursive === true;
  const isDots = ['.', '..'].includes(path.basename(pathOf(values[0]) ?? ''));
  if (kind === 'link' || isDots || !['unlink', 'rm', 'rmdir'].includes(name)) return false;
  if (!hasValidOptions(name, values[1])) return false;
  return kind === 'directory' || trimmed !== given ? name !== 'unlink' && isRecursive : name !== 'rmdir';
}

/** If the call is an allowed deletion, deletes the databases of the affected files. Otherwise throws EROFS if any is a database. */
function change(
  keeper: Keeper,
  name: string,
  given: string,
  values: readonly unknown[],
  affected: readonly ReplicatedFile[],
): void {
  for (const one of affected) {
    if (!standsForDatabase(keeper, one)) continue;
    const isDeletion = deletes(name, given, values);
    if (!isDeletion || !keeper.mayDelete) {
      const advice = isDeletion
        ? 'To let the application delete databases, use --allow-delete or DQLITE_ALLOW_DELETE=1'
        : 'To replace the database, use "dqlite-node import --replace"';
      const message = `EROFS: ${one.file} is a copy of the replicated database ${one.database}, so ${name} cannot change it. ${advice}`;
      throw Object.assign(new Error(message), { code: 'EROFS', syscall: name, path: given });
    }
    fs.mkdirSync(path.dirname(one.file), { recursive: true });
    fs.accessSync(path.dirname(one.file), fs.constants.W_OK);
    keeper.delete(one);
    // Leave an empty file at the path, so that the application's own call does not fail with ENOENT.
    fs.closeSync(fs.openSync(one.file, 'a'));
  }
}

/** Must be called after the application writes a file or directory. Imports files that replace deleted databases before returning. */
export function afterWrite(keeper: Keeper, given: string): void {
  const { files } = keeper;
  if (!keeper.mayDelete) return;
  keeper.inside(() => {
    if (kindOf(given) === 'directory') keeper.restore(files.below(given));
    else if (files.mayMatch(given)) keeper.restore([files.find(given) ?? []].flat());
  });
}

const copyOptionsOf = (values: readonly unknown[]): fs.CopyOptions => values[2] ?? {};

/** Wraps the filter of a `cp` call to check each file that it accepts, because only the filter knows which files are copied. */
function guardFilter(keeper: Keeper, values: unknown[]): void {
  const options = copyOptionsOf(values);
  const { filter } = options;
  if (typeof filter !== 'function') return;
  const guardedFilter: typeof filter = (source, target) => {
    const check = (isCopied: boolean): boolean => {
      if (isCopied && keeper.files.mayMatch(target))
        keeper.inside(() => intercept(keeper, 'cp', 'change', target, values));
      return isCopied;
    };
    const verdict = filter(source, target);
    return verdict instanceof Promise ? verdict.then(check) : check(verdict);
  };
  values[2] = { ...options, filter: guardedFilter };
}

/** Returns the replicated files that a call deletes or overwrites. */
function affectedBy(keeper: Keeper, use: Use, given: string, values: readonly unknown[]): readonly ReplicatedFile[] {
  const { files } = keeper;
  const kind = use === 'change' ? 'file' : kindOf(given);
  const one = kind !== 'directory' && !/[/\\]$/.test(given) && files.mayMatch(given) ? files.find(given) : undefined;
  if (one !== undefined) return [one];
  const isMissingTree = kind === undefined && (use === 'merge' || (values[1] as fs.RmOptions | undefined)?.recursive);
  if ((kind !== 'directory' && isMissingTree !== true) || !files.isAbove(given)) return [];
  // Ask the cluster if a database may have no local file: another machine just created it, or copies are off.
  const below = keeper.mayDelete || !keeper.hasCopies ? keeper.databasesBelow(given) : files.below(given);
  if (use === 'remove') return below;
  const [source = '', target] = [pathOf(values[0]), prefixOf(given)];
  return below.filter(({ file }) => fs.existsSync(path.join(source, path.relative(target, file))));
}

/** Checks one path argument. Returns a replacement for `given`, or undefined. May change the flags of `open` in `values`. */
export function intercept(
  keeper: Keeper,
  name: string,
  use: Use,
  given: string,
  values: unknown[],
): string | undefined {
  const { files } = keeper;
  if (use === 'open' && truncates(values[1])) return intercept(keeper, name, 'change', given, values);
  const one = files.mayMatch(given) ? files.find(given) : undefined;
  if (use === 'change' || use === 'remove' || use === 'merge') {
    const { force = true, filter } = name === 'cp' ? copyOptionsOf(values) : {};
    if (use === 'merge' && typeof filter === 'function') return undefined;
    // Unlike other functions, `cp` resolves ".." textually, without following symbolic links.
    const target = use === 'merge' ? given : physical(given);
    if (target === undefined) return undefined;
    const affected = affectedBy(keeper, use, target, values);
    change(keeper, name, target, values, force ? affected : affected.filter(({ file }) => !fs.existsSync(file)));
    if (one !== undefined && use !== 'remove' && name !== 'unlink') keeper.placed(one);
  } else if (one === undefined) {
    if (use === 'tree' && files.isAbove(given)) keeper.refresh(undefined);
  } else {
    // Open a database's copy read-only, so that writes fail instead of changing only the copy.
    const isWriter = use === 'open' && writes(values[1]) && standsForDatabase(keeper, one);
    const isLook = use === 'test' || use === 'stat' || (use === 'open' && appends(values[1]));
    if (isWriter) values[1] = 'r';
    // Without copies, show a placeholder. If the file appeared missing, the application would initialize a new
    // database.
    if (!keeper.hasCopies && isLook) return use === 'open' && !isWriter ? undefined : keeper.placeholderOf(one);
    if (use !== 'test' || keeper.stateOf(one) !== 'ours') keeper.refresh(one);
    // Called for its side effect: it removes the copy if another machine has deleted the database.
    else if (keeper.mayDelete) keeper.hasDatabase(one);
  }
  return undefined;
}

type Style = 'sync' | 'callback' | 'promise';

/** Runs a call, and then `done` if it has succeeded. An error of `done` becomes the call's error. */
function followed(style: Style, values: unknown[], call: () => unknown, done: (result: unknown) => void): unknown {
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

/** Returns the absolute path of the file or directory that a call writes or starts to write in full, if any. */
function writtenBy(name: string, values: readonly unknown[]): string | undefined {
  const isFirst = name === 'writeFile' || (name === 'open' && truncates(values[1]));
  const file = isFirst || USES[name]!.length === 2 ? pathOf(values[isFirst ? 0 : 1]) : undefined;
  return file && path.resolve(file);
}

/** The paths of the open files that may replace a deleted database. */
const written = new Map<unknown, string>();

function afterOpen(keeper: Keeper, file: string, opened: unknown): void {
  if (typeof opened === 'number') return void written.set(opened, file);
  const handle = opened as fs.promises.FileHandle;
  const close = handle.close.bind(handle);
  handle.close = () => close().then(() => afterWrite(keeper, file));
}

function guardedClose(keeper: Keeper, original: FileFunction, style: Style): FileFunction {
  return new Proxy(original, {
    apply(target, self, values: unknown[]) {
      const file = written.get(values[0]);
      if (!written.delete(values[0])) return Reflect.apply(target, self, values);
      if (style === 'callback') values[1] ??= (error: unknown) => assert.ifError(error);
      const call = (): unknown => Reflect.apply(target, self, values);
      return followed(style, values, call, () => afterWrite(keeper, file!));
    },
  });
}

/** Wraps a `node:fs` function with the checks. Their errors are thrown, rejected or passed to the callback, like the original's. */
function guarded(keeper: Keeper, name: string, original: FileFunction, style: Style): FileFunction {
  return new Proxy(original, {
    apply(target, self, values: unknown[]) {
      // Without a callback, the call throws before it does anything.
      const isInvalid = style === 'callback' && typeof values.at(-1) !== 'function';
      if (keeper.isInside || (isInvalid && ['unlink', 'rm', 'rmdir'].includes(name)))
        return Reflect.apply(target, self, values);
      let isReplicated = false;
      try {
        if (name === 'cp') guardFilter(keeper, values);
        for (const [i, use] of USES[name]!.entries()) {
          const file = pathOf(values[i]);
          if (file === undefined || (!ON_DIRECTORIES.has(use) && !keeper.files.mayMatch(file))) continue;
          isReplicated = true;
          values[i] = keeper.inside(() => intercept(keeper, name, use, file, values)) ?? values[i];
        }
      } catch (error) {
        const callback = values.at(-1);
        if (style === 'promise') return Promise.reject(error);
        // Throw for `exists` too: its callback takes no error, and `false` would make the application start from
        // scratch.
        if (style === 'sync' || name === 'exists' || typeof callback !== 'function') throw error;
        return process.nextTick(callback, error);
      }
      // Suspend interception during the call: some `node:fs` functions call others, which need not refresh the file
      // again.
      const apply = (): unknown => Reflect.apply(target, self, values);
      const call = (): unknown => (isReplicated && name !== 'cp' ? keeper.inside(apply) : apply());
      const file = isReplicated && keeper.mayDelete ? writtenBy(name, values) : undefined;
      if (file === undefined) return call();
      const done = (result: unknown): void =>
        name === 'open' ? afterOpen(keeper, file, result) : afterWrite(keeper, file);
      return followed(style, values, call, done);
    },
  });
}

export function guardFiles(keeper: Keeper): void {
  const patch = (api: object, key: string, name: string, style: Style): void => {
    const original: unknown = Reflect.get(api, key);
    if (typeof original === 'function') Reflect.set(api, key, guarded(keeper, name, original as FileFunction, style));
  };
  for (const name of Object.keys(USES)) {
    patch(fs, name, name, name === 'openAsBlob' ? 'promise' : 'callback');
    patch(fs, `${name}Sync`, name, 'sync');
    patch(fs.promises, name, name, 'promise');
  }
  if (!keeper.mayDelete) return;
  Reflect.set(fs, 'close', guardedClose(keeper, fs.close as FileFunction, 'callback'));
  Reflect.set(fs, 'closeSync', guardedClose(keeper, fs.closeSync as FileFunction, 'sync'));
}
