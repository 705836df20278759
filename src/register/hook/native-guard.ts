/**
 * Stops a native driver from opening a replicated path. A bundled or renamed driver bypasses the module hooks, but it
 * still has to load its addon.
 */

import { locationOf } from '../../sync/location.ts';
import type { Keeper } from './keeper.ts';
import { print } from './print.ts';

type Constructor = new (...values: unknown[]) => object;

function refuse(keeper: Keeper, name: unknown): void {
  if (typeof name !== 'string') return;
  const { file } = locationOf(name);
  if (file === undefined) return;
  if (keeper.inside(() => keeper.files.find(file)) === undefined) return keeper.openedLocally(file);
  const message =
    `${file} would not be replicated, because the application opens it with a native driver that dqlite-node/register ` +
    'cannot redirect, such as libsql/promise. If better-sqlite3 or sqlite3 is bundled, mark it as external. If it is a fork of sqlite3, add its package name ' +
    'to DQLITE_SQLITE3_PACKAGES';
  // The application may swallow the exception.
  print(`dqlite-node: ${message}`);
  throw new Error(message);
}

export function guardAddons(keeper: Keeper): void {
  process.dlopen = new Proxy(process.dlopen.bind(process), {
    apply(dlopen, _self, values: [{ exports?: Record<string, unknown> }, ...unknown[]]) {
      Reflect.apply(dlopen, process, values);
      // File names do not identify a driver: better-sqlite3 names its addon after the platform.
      const { exports } = values[0];
      for (const name of ['databaseOpen', 'databaseOpenWithSync']) {
        // These are the functions of libSQL, whose first argument can also be a URL.
        const open = exports?.[name];
        if (typeof open !== 'function') continue;
        const apply = (_open: unknown, self: unknown, given: unknown[]): unknown => {
          if (!/^(?:libsql|https?|wss?):/.test(String(given[0]))) refuse(keeper, given[0]);
          return Reflect.apply(open, self, given);
        };
        Reflect.set(exports!, name, new Proxy(open, { apply }));
      }
      if (typeof exports?.['Database'] !== 'function' || typeof exports['Statement'] !== 'function') return;
      const guarded = new Proxy(exports['Database'] as Constructor, {
        construct(Database, given: unknown[], target): object {
          refuse(keeper, given[0]);
          return Reflect.construct(Database, given, target === guarded ? Database : target) as object;
        },
      });
      Reflect.set(exports, 'Database', guarded);
    },
  });
}
