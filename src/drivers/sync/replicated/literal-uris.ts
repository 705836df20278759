/**
 * Version 0.3.0 treated a `file:` URI as a path. The data for `file:app.db?mode=rwc` may therefore be in a database
 * with that literal name, and the data for `file::memory:` may be in a persistent database. The driver keeps using such
 * a database as long as it has tables.
 */

import path from 'node:path';
import { SQLITE_CANTOPEN } from '../../../base/lib/sqlite-codes.ts';
import { sqliteFailure } from '../connection.ts';
import { printNotice } from '../print.ts';
import { ReplicatedConnection, type OpenSettings } from './connection.ts';
import { findLiteralUriDatabases } from './files.ts';
import { hasData, importRequiredError } from './first-use.ts';
import { mayHaveData } from './node.ts';

const warnedDatabases = new Set<string>();

function warnOnce(name: string, database: string, advice: string): void {
  if (warnedDatabases.has(database)) return;
  warnedDatabases.add(database);
  printNotice(
    `dqlite-node opens ${name} as the database "${database}", because an earlier version stored its data there. ${advice}`,
  );
}

function hasTables(database: string, options: OpenSettings): boolean {
  const connection = new ReplicatedConnection(database, { ...options, database });
  try {
    return connection.hasTables;
  } finally {
    connection.close();
  }
}

/** Returns the persistent database that 0.3.0 created for an in-memory URI, if there is one. */
export function legacyDatabaseForMemory(uri: string, options: OpenSettings): string | undefined {
  const { database = path.basename(uri) } = options;
  if (!mayHaveData(options) || !hasTables(database, options)) return undefined;
  warnOnce(uri, database, 'That database is persistent and shared. For an in-memory database, use the name :memory:');
  return database;
}

/**
 * Returns the database in which version 0.3.0 stored `file` under a URI name, or undefined if there is none to use. `name`
 * is the name that the application passed. Throws SqlFailure.
 */
export function legacyDatabaseForFile(name: string, file: string, options: OpenSettings): string | undefined {
  const literal = findLiteralUriDatabases(name, file, options);
  if (literal.length === 0) return undefined;
  const baseName = path.basename(file);
  const [used, ...others] = [...new Set([baseName, ...literal])].filter(database => hasTables(database, options));
  if (used === undefined) {
    if (hasData(file)) throw importRequiredError(baseName, file);
    return literal.includes(baseName) ? baseName : undefined;
  }
  if (others.length > 0) {
    throw sqliteFailure(
      SQLITE_CANTOPEN,
      `an earlier version stored ${file} in several databases, because it treated file: URIs as plain names: ` +
        `${[used, ...others].map(database => `"${database}"`).join(', ')}. Choose one with the "database" option`,
    );
  }
  if (used !== baseName)
    warnOnce(name, used, `To select that database explicitly, pass { database: ${JSON.stringify(used)} }`);
  return literal.includes(used) ? used : undefined;
}
