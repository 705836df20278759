/**
 * Intercepts `node:fs` for replicated paths. A published file is updated before the application reads it, and the
 * application cannot delete or overwrite it, because that would not affect the database.
 */

import fs from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import type { ReplicatedFile } from '../patterns.ts';
import type { Keeper } from './keeper.ts';

/** What a function does with a path. `tree` reads a file or a whole directory, `remove` takes one away, and `merge` copies one here. */
type Use = 'test' | 'stat' | 'read' | 'merge' | 'tree' | 'open' | 'change' | 'remove';

/** The uses of each function's first arguments. Streams call `open`. */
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

/** Opening for appending is allowed, because applications use it to make sure that a file exists. */
const truncates = (flags: unknown): boolean =>
  typeof flags === 'number' ? (flags & fs.constants.O_TRUNC) !== 0 : typeof flags === 'string' && flags.includes('w');

const appends = (flags: unknown): boolean => typeof flags === 'string' && flags.includes('a');

function isDirectory(file: string): boolean {
  try {
    return fs.lstatSync(file).isDirectory();
  } catch {
    // The application's call reports this error.
    return false;
  }
}

/** Throws EROFS if one of the files stands for a database. */
function refuseChange(keeper: Keeper, name: string, given: string, affected: readonly ReplicatedFile[]): void {
  // Any other file at the path is not ours, and may be moved away.
  const copy = affected.find(
    one => keeper.isPublished(one) || (!keeper.hasCopies && !fs.existsSync(one.file) && keeper.hasDatabase(one)),
  );
  if (copy === undefined) return;
  const message = `EROFS: ${copy.file} is a copy of the replicated database ${copy.database}, so ${name} cannot change it. To replace the database, use "dqlite-node import --replace"`;
  throw Object.assign(new Error(message), { code: 'EROFS', syscall: name, path: given });
}

const copyOptionsOf = (values: readonly unknown[]): fs.CopyOptions => values[2] ?? {};

/** Makes a `cp` with a filter check each file that the filter accepts. Only the filter knows which those are. */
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
function affectedBy({ files }: Keeper, use: Use, given: string, source: string | undefined): ReplicatedFile[] {
  if (use === 'change' || !isDirectory(given)) return (files.mayMatch(given) ? [files.find(given) ?? []] : []).flat();
  if (use === 'remove') return files.below(given);
  const target = fs.realpathSync(given);
  return files.below(given).filter(({ file }) => fs.existsSync(path.join(source ?? '', path.relative(target, file))));
}

/** Returns a path to use instead of `given`, or undefined. */
export function intercept(
  keeper: Keeper,
  name: string,
  use: Use,
  given: string,
  values: readonly unknown[],
): string | undefined {
  const { files } = keeper;
  if (use === 'open' && truncates(values[1])) return intercept(keeper, name, 'change', given, values);
  const one = files.mayMatch(given) ? files.find(given) : undefined;
  if (use === 'change' || use === 'remove' || use === 'merge') {
    const { force = true, filter } = name === 'cp' ? copyOptionsOf(values) : {};
    if (use === 'merge' && typeof filter === 'function') return undefined;
    const affected = affectedBy(keeper, use, given, pathOf(values[0]));
    refuseChange(keeper, name, given, force ? affected : affected.filter(({ file }) => !fs.existsSync(file)));
    if (one !== undefined && use !== 'remove' && name !== 'unlink') keeper.placed(one);
  } else if (one === undefined) {
    if (use === 'tree' && files.isAbove(given)) keeper.refresh(undefined);
  } else if (!keeper.hasCopies && (use === 'test' || use === 'stat')) {
    // An application that misses its file would start from scratch, or put a template there.
    return keeper.placeholderOf(one);
  } else if (use === 'test' ? !keeper.isPublished(one) : keeper.hasCopies || !(use === 'open' && appends(values[1]))) {
    keeper.refresh(one);
  }
  return undefined;
}

/** Returns a function that reports errors like the original: by throwing, by rejecting, or to its callback. */
function guarded(
  keeper: Keeper,
  name: string,
  original: FileFunction,
  style: 'sync' | 'callback' | 'promise',
): FileFunction {
  return new Proxy(original, {
    apply(target, self, values: unknown[]) {
      if (keeper.isInside) return Reflect.apply(target, self, values);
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
        // The callback of `exists` takes no error, and `false` would make the application start from scratch.
        if (style === 'sync' || name === 'exists' || typeof callback !== 'function') throw error;
        return process.nextTick(callback, error);
      }
      // Some functions call others, which need not update the file again.
      const call = (): unknown => Reflect.apply(target, self, values);
      return isReplicated && name !== 'cp' ? keeper.inside(call) : call();
    },
  });
}

export function guardFiles(keeper: Keeper): void {
  const patch = (api: object, key: string, name: string, style: Parameters<typeof guarded>[3]): void => {
    const original: unknown = Reflect.get(api, key);
    if (typeof original === 'function') Reflect.set(api, key, guarded(keeper, name, original as FileFunction, style));
  };
  for (const name of Object.keys(USES)) {
    patch(fs, name, name, name === 'openAsBlob' ? 'promise' : 'callback');
    patch(fs, `${name}Sync`, name, 'sync');
    patch(fs.promises, name, name, 'promise');
  }
}
