/** The replacements for the SQLite driver modules. Each opens replicated paths with our driver, and other paths with the real one. */

import path from 'node:path';
import type { ClusterOptions } from '../../drivers/sync/replicated/options.ts';
import type * as Sync from '../../drivers/sync/index.ts';
import type * as Libsql from '../../drivers/sync/libsql/index.ts';
import { parseLocation } from '../../drivers/sync/location.ts';
import type * as Cached from '../../drivers/sync/sqlite3/cached.ts';
import * as constants from '../../drivers/sync/sqlite3/constants.ts';
import type * as Sqlite3 from '../../drivers/sync/sqlite3/index.ts';
import { guardSql } from './attach.ts';
import { combineClasses, implementationOf, unionClass, type Class } from './combine-classes.ts';
import { importAfterWrite, interceptPath, pathOf } from './file-guard.ts';
import { loadModule, type DatabaseFileManager } from './file-manager.ts';
import { isReadOnlyMode } from './native-guard.ts';

type Exports = Readonly<Record<string, unknown>>;
/** The real driver's exports, or the error from loading it. */
export type RealModule = Exports | Error;

interface DriverAdapter {
  readonly Ours: Class;
  readonly Real: Class | undefined;
  readonly real: RealModule;
  /** Returns the file name from the constructor's first argument, or undefined if that argument is not a file name. */
  nameOf(first: unknown): string | undefined;
  mayCreate(values: readonly unknown[]): boolean;
  isReadOnly(values: readonly unknown[]): boolean;
  /** Converts the application's constructor arguments to the arguments for our class. */
  toOurArguments(values: readonly unknown[], options: ClusterOptions): unknown[];
}

function createRedirectingClass(manager: DatabaseFileManager, api: DriverAdapter): Class {
  const { Ours, Real, real } = api;
  const choose = (values: unknown[]): readonly [Class, unknown[]] => {
    const name = api.nameOf(values[0]);
    const { file, isReadOnly, mustExist } = parseLocation(name ?? '');
    const dbFile = file === undefined ? undefined : manager.unguarded(() => manager.files.find(file));
    if (dbFile !== undefined) {
      const exists = manager.prepare(dbFile, api.mayCreate(values) && isReadOnly !== true && mustExist !== true);
      return [Ours, api.toOurArguments(values, { database: dbFile.database, isPublished: true, isMissing: !exists })];
    }
    if (file === undefined) return [Real ?? Ours, values];
    const absolute = path.resolve(file);
    if (Real === undefined) {
      throw new Error(`${absolute} is not in DQLITE_REPLICATE, and the native driver cannot be loaded`, {
        cause: real,
      });
    }
    manager.onUnreplicatedOpen(file, isReadOnly === true || api.isReadOnly(values));
    return [Real, values];
  };
  const Database = combineClasses(Ours, Real, choose, work => manager.unguarded(work));
  if (Real !== undefined) guardSql(manager, Database, Real);
  return Database;
}

/** Runs a backup, but rejects a replicated target path: that would overwrite only the local copy, not restore the database. */
async function guardedBackup<T>(manager: DatabaseFileManager, target: unknown, backup: () => T): Promise<Awaited<T>> {
  const file = parseLocation(pathOf(target)?.trim() ?? '').file;
  if (file !== undefined) manager.unguarded(() => interceptPath(manager, 'backup', 'change', file, []));
  const result = await backup();
  if (file !== undefined) importAfterWrite(manager, file);
  return result;
}

const exportsOf = (real: RealModule): Exports | undefined => (real instanceof Error ? undefined : real);
const optionsArgumentOf = (values: readonly unknown[]): Exports => (values[1] ?? {}) as Exports;

/** Keeps only the options that the real driver knows. Others, such as `database` or `address`, would misconfigure our driver. */
const withKnownOptions =
  (known: readonly string[]): DriverAdapter['toOurArguments'] =>
  (values, ours) => {
    const options = Object.entries(optionsArgumentOf(values)).filter(([name]) => known.includes(name));
    return [values[0], { ...Object.fromEntries(options), ...ours }];
  };

/** Loads the synchronous driver. `require` returns its default export, which has the named exports as properties. */
const syncDriver = (): typeof Sync.default & typeof Sync =>
  loadModule('../../drivers/sync/index.js') as typeof Sync.default & typeof Sync;

export function betterSqlite3(manager: DatabaseFileManager, real: RealModule): unknown {
  const Ours = syncDriver();
  const Database = createRedirectingClass(manager, {
    ...{ Ours, Real: exportsOf(real) as Class | undefined, real },
    nameOf: first => (typeof first === 'string' ? first.trim() : undefined),
    mayCreate: values =>
      optionsArgumentOf(values)['readonly'] !== true && optionsArgumentOf(values)['fileMustExist'] !== true,
    isReadOnly: values => optionsArgumentOf(values)['readonly'] === true,
    toOurArguments: withKnownOptions(['readonly', 'fileMustExist', 'timeout', 'verbose', 'readOnly', 'memory']),
  });
  const { backup } = Database.prototype as { backup: (...values: unknown[]) => unknown };
  Reflect.set(Database.prototype, 'backup', function (this: object, ...values: unknown[]) {
    return guardedBackup(manager, values[0], () => backup.apply(this, values));
  });
  return Object.assign(Database, {
    SqliteError: unionClass(Ours.SqliteError, exportsOf(real)?.['SqliteError'] as Class | undefined),
  });
}

export function libsql(manager: DatabaseFileManager, real: RealModule): unknown {
  if (real instanceof Error) throw real;
  const { Database: Ours } = loadModule('../../drivers/sync/libsql/index.js') as typeof Libsql;
  const Database = createRedirectingClass(manager, {
    ...{ Ours, Real: real as unknown as Class, real },
    nameOf: first => (typeof first === 'string' && !/^(?:libsql|https?|wss?):/.test(first) ? first : undefined),
    mayCreate: () => true,
    isReadOnly: () => false,
    toOurArguments: (values, { database }) => [
      values[0],
      { ...optionsArgumentOf(values), database, SqliteError: real['SqliteError'] },
    ],
  });
  return Object.assign(Database, real);
}

const NODE_SQLITE_OPTIONS = [
  ...[
    'open',
    'readOnly',
    'timeout',
    'enableForeignKeyConstraints',
    'enableDoubleQuotedStringLiterals',
    'allowExtension',
  ],
  ...['readBigInts', 'returnArrays', 'allowBareNamedParameters', 'allowUnknownNamedParameters', 'defensive', 'limits'],
];

export function nodeSqlite(manager: DatabaseFileManager, real: RealModule): unknown {
  const { DatabaseSync: Ours, StatementSync, backup } = syncDriver();
  const native = exportsOf(real);
  const Real = native?.['DatabaseSync'] as Class | undefined;
  const classes = {
    DatabaseSync: createRedirectingClass(manager, {
      ...{ Ours, Real, real },
      nameOf: first => (first instanceof URL ? first.href : pathOf(first)),
      mayCreate: values => optionsArgumentOf(values)['readOnly'] !== true,
      isReadOnly: values => optionsArgumentOf(values)['readOnly'] === true,
      toOurArguments: withKnownOptions(NODE_SQLITE_OPTIONS),
    }),
    StatementSync: unionClass(StatementSync, native?.['StatementSync'] as Class | undefined),
  };
  return {
    constants: {},
    ...native,
    ...classes,
    // Node.js 26.11 renamed the classes. Older versions must not appear to have the new names.
    ...(native?.['Database'] !== undefined && { Database: classes.DatabaseSync, Statement: classes.StatementSync }),
    backup: async (...values: Parameters<typeof backup>) => {
      if (Real === undefined || implementationOf(values[0]) !== Real) return backup(...values);
      return guardedBackup(manager, values[1], () => (native!['backup'] as typeof backup)(...values));
    },
  };
}

export const SQLITE3_EXPORTS: readonly string[] = [
  ...Object.keys(constants),
  'Database',
  'Statement',
  'Backup',
  'cached',
  'verbose',
];

export function sqlite3(manager: DatabaseFileManager, real: RealModule): unknown {
  const ours = loadModule('../../drivers/sync/sqlite3/index.js') as typeof Sqlite3.default;
  const native = exportsOf(real) as typeof ours | undefined;
  const modeOf = ([, mode]: readonly unknown[]): number | undefined => (typeof mode === 'number' ? mode : undefined);
  const Database = createRedirectingClass(manager, {
    ...{ Ours: ours.Database, Real: native?.Database, real },
    nameOf: first => (typeof first === 'string' ? first : undefined),
    mayCreate: values => ((modeOf(values) ?? constants.OPEN_CREATE) & constants.OPEN_CREATE) !== 0,
    isReadOnly: values => isReadOnlyMode(modeOf(values)),
    toOurArguments: (values, ours) => [
      values[0],
      { mode: modeOf(values), ...ours },
      values.find(value => typeof value === 'function'),
    ],
  }) as typeof ours.Database;
  const { backup } = Database.prototype as { backup: (...values: unknown[]) => unknown };
  Reflect.set(Database.prototype, 'backup', function (this: object, ...values: unknown[]) {
    const [name, , , isDestination] = values;
    const file = typeof name === 'string' && isDestination !== false ? parseLocation(name).file : undefined;
    if (file !== undefined && implementationOf(this) !== ours.Database)
      manager.unguarded(() => interceptPath(manager, 'backup', 'change', file, []));
    return backup.apply(this, values);
  });
  const standIn: Exports = {
    ...ours,
    ...native,
    Database,
    Statement: unionClass(ours.Statement, native?.Statement, native?.Database),
    Backup: unionClass(ours.Backup, native?.Backup, native?.Database),
    cached: (loadModule('../../drivers/sync/sqlite3/cached.js') as typeof Cached).createDatabaseCache(() => Database),
    verbose: () => {
      ours.verbose();
      native?.verbose();
      return standIn;
    },
  };
  return standIn;
}
