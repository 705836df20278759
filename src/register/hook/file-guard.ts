/**
 * Intercepts `node:fs` for replicated paths. A published file is updated before the application reads it, and the
 * application cannot delete or overwrite it, because that would not affect the database.
 */

import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { fileURLToPath } from 'node:url';
import type { Keeper } from './keeper.ts';

/** What a function does with a path. `tree` reads a file or a whole directory, and `remove` takes one away. */
type Use = 'test' | 'read' | 'tree' | 'open' | 'change' | 'remove';

/** The uses of each function's first arguments. Streams call `open`. */
const USES: Readonly<Record<string, readonly Use[]>> = {
  exists: ['test'],
  access: ['test'],
  stat: ['read'],
  lstat: ['read'],
  readFile: ['read'],
  openAsBlob: ['read'],
  open: ['open'],
  copyFile: ['read', 'change'],
  cp: ['tree', 'change'],
  link: ['read', 'change'],
  rename: ['remove', 'change'],
  unlink: ['change'],
  rm: ['remove'],
  rmdir: ['remove'],
  truncate: ['change'],
  writeFile: ['change'],
  appendFile: ['change'],
};

type FileFunction = (...values: unknown[]) => unknown;

export function pathOf(value: unknown): string | undefined {
  if (value instanceof URL) return value.protocol === 'file:' ? fileURLToPath(value) : undefined;
  if (value instanceof Uint8Array) return Buffer.from(value).toString();
  return typeof value === 'string' ? value : undefined;
}

/** Opening for appending is allowed, because applications use it to make sure that a file exists. */
const truncates = (flags: unknown): boolean =>
  typeof flags === 'number' ? (flags & fs.constants.O_TRUNC) !== 0 : typeof flags === 'string' && flags.includes('w');

function isDirectory(file: string): boolean {
  try {
    return fs.lstatSync(file).isDirectory();
  } catch {
    // The application's call reports this error.
    return false;
  }
}

function intercept(keeper: Keeper, name: string, use: Use, given: string): void {
  const { files } = keeper;
  const one = files.mayMatch(given) ? files.find(given) : undefined;
  if (use === 'change' || use === 'remove') {
    const affected = use === 'remove' && isDirectory(given) ? files.below(given) : [one ?? []].flat();
    const copy = affected.find(other => keeper.isPublished(other));
    if (copy === undefined) return;
    const message = `EROFS: ${copy.file} is a copy of the replicated database ${copy.database}, so ${name} cannot change it. To replace the database, use "dqlite-node import --replace"`;
    throw Object.assign(new Error(message), { code: 'EROFS', syscall: name, path: given });
  }
  if (one === undefined) {
    if (use === 'tree' && files.isAbove(given)) keeper.refresh(undefined);
  } else if (use !== 'test' || !keeper.isPublished(one)) keeper.refresh(one);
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
        for (const [i, use] of USES[name]!.entries()) {
          const file = pathOf(values[i]);
          if (file === undefined || (use !== 'tree' && use !== 'remove' && !keeper.files.mayMatch(file))) continue;
          isReplicated = true;
          keeper.inside(() => intercept(keeper, name, use === 'open' && truncates(values[1]) ? 'change' : use, file));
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
  syncBuiltinESMExports();
}
