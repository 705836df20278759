/** The internal database in which the synchronous driver stores state that all application instances share. */

import type { RawValue } from '../connection.ts';
import { ReplicatedConnection, type OpenSettings } from './connection.ts';

const METADATA_DATABASE = 'dqlite-node-files';
const TIMEOUT_MS = 5000;
const CREATE_TABLES_SQL = `
  CREATE TABLE IF NOT EXISTS file (database TEXT, path TEXT, PRIMARY KEY (database, path)) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS opening (database TEXT, address TEXT, file TEXT, PRIMARY KEY (database, address)) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS accepted_file (database TEXT, address TEXT, file TEXT, PRIMARY KEY (database, address, file)) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS start (at INTEGER);
  INSERT INTO start SELECT unixepoch() WHERE NOT EXISTS (SELECT 1 FROM start) AND NOT EXISTS (SELECT 1 FROM file)`;

export class DriverMetadata {
  readonly #connection: ReplicatedConnection;

  constructor(options: OpenSettings) {
    const overrides = {
      database: METADATA_DATABASE,
      reads: 'leader',
      isReadOnly: false,
      mustExist: false,
      timeoutMs: TIMEOUT_MS,
    } as const;
    this.#connection = new ReplicatedConnection(METADATA_DATABASE, { ...options, ...overrides });
    this.#connection.exec(CREATE_TABLES_SQL);
  }

  run(sql: string, ...values: readonly RawValue[]): void {
    this.#connection.run(this.#connection.compile(sql), values);
  }

  rows(sql: string, ...values: readonly RawValue[]): RawValue[][] {
    return this.#connection.rows(this.#connection.compile(sql), values, false, Infinity).rows;
  }
}

let metadata: DriverMetadata | undefined;

/** Returns the process-wide `DriverMetadata`, and opens its database on the first call. */
export const getDriverMetadata = (options: OpenSettings): DriverMetadata => (metadata ??= new DriverMetadata(options));
