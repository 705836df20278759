/**
 * Stops a native driver from opening a replicated path. A bundled or renamed driver bypasses the module hooks, but it
 * still has to load its addon.
 */

import path from 'node:path';
import { parseLocation } from '../../drivers/sync/location.ts';
import { OPEN_READWRITE } from '../../drivers/sync/sqlite3/constants.ts';
import { rejectOpen, type DatabaseFileManager } from './file-manager.ts';

type Constructor = new (...values: unknown[]) => object;

const DRIVER_ADVICE =
  'a native driver that dqlite-node/register cannot redirect, such as libsql/promise. If better-sqlite3 or sqlite3 is bundled, ' +
  'mark it as external. If it is a fork of sqlite3, add its package name to DQLITE_SQLITE3_PACKAGES';
const PRISMA_ADVICE = "Prisma's native engine. Use a driver adapter, such as @prisma/adapter-better-sqlite3";

/** Whether the second argument of sqlite3's `Database` is a mode that does not allow writes. */
export const isReadOnlyMode = (mode: unknown): boolean => typeof mode === 'number' && (mode & OPEN_READWRITE) === 0;

function checkOpen(manager: DatabaseFileManager, name: unknown, isReadOnly: boolean, advice = DRIVER_ADVICE): void {
  if (typeof name !== 'string') return;
  const { file, isReadOnly: isReadOnlyUri = false } = parseLocation(name);
  if (file === undefined) return;
  if (manager.unguarded(() => manager.files.find(file)) === undefined)
    return manager.onUnreplicatedOpen(file, isReadOnly || isReadOnlyUri);
  rejectOpen(`${file} would not be replicated, because the application opens it with ${advice}`);
}

interface PrismaOptions {
  readonly datamodel?: string;
  readonly datasourceOverrides?: Readonly<Record<string, string>>;
  readonly env?: NodeJS.ProcessEnv;
  readonly configDir?: string;
}

/** Returns the SQLite file that the query engine of Prisma 6 or older opens. */
function prismaFileOf({ datamodel = '', datasourceOverrides, env, configDir = '' }: PrismaOptions): string | undefined {
  const [, variable = '', literal] = /^\s*url\s*=\s*(?:env\(\s*"(.*?)"|"(.*?)")/m.exec(datamodel) ?? [];
  const url = Object.values(datasourceOverrides ?? {})[0] ?? literal ?? env?.[variable];
  const file = /^(?:file|sqlite):([^?]+)/.exec(url ?? '')?.[1];
  return file && path.resolve(configDir, file);
}

function guardClass(exports: Record<string, unknown>, name: string, check: (values: unknown[]) => void): void {
  const guarded = new Proxy(exports[name] as Constructor, {
    construct(Original, values: unknown[], target): object {
      check(values);
      return Reflect.construct(Original, values, target === guarded ? Original : target) as object;
    },
  });
  Reflect.set(exports, name, guarded);
}

export function guardAddons(manager: DatabaseFileManager): void {
  process.dlopen = new Proxy(process.dlopen.bind(process), {
    apply(dlopen, _self, values: [{ exports?: Record<string, unknown> }, ...unknown[]]) {
      Reflect.apply(dlopen, process, values);
      // Detect drivers by their exports, not by file name: better-sqlite3 names its addon after the platform.
      const { exports } = values[0];
      for (const name of ['databaseOpen', 'databaseOpenWithSync']) {
        // These are the functions of libSQL, whose first argument can also be a URL.
        const open = exports?.[name];
        if (typeof open !== 'function') continue;
        const apply = (_open: unknown, self: unknown, given: unknown[]): unknown => {
          if (!/^(?:libsql|https?|wss?):/.test(String(given[0]))) checkOpen(manager, given[0], false);
          return Reflect.apply(open, self, given);
        };
        Reflect.set(exports!, name, new Proxy(open, { apply }));
      }
      if (typeof exports?.['Database'] === 'function' && typeof exports['Statement'] === 'function') {
        // The addon of better-sqlite3 takes `readonly` as its fourth argument.
        guardClass(exports, 'Database', ([name, mode, , readonly]) =>
          checkOpen(manager, name, readonly === true || isReadOnlyMode(mode)),
        );
      }
      if (typeof exports?.['QueryEngine'] !== 'function') return;
      // With a driver adapter, Prisma's engine does not open the file itself.
      guardClass(exports, 'QueryEngine', ([options, , adapter]) => {
        if (!adapter) checkOpen(manager, prismaFileOf(options ?? {}), false, PRISMA_ADVICE);
      });
    },
  });
}
