/** The database for Drizzle 1.0: Drizzle's proxy driver, with the client's transactions in place of BEGIN and COMMIT. */

import { TextDecoder } from 'node:util';
import type { Logger, Query } from 'drizzle-orm';
import { createQuery, runInTransaction, type DbClient, type RowForm, type TransactionConfig } from './executor.ts';
import { drizzleExports } from './installed.ts';
import type { LiveQuerySpec } from './live.ts';

type BaseConstructor = new (...parts: unknown[]) => object;
type ValueConverter = (value: never) => unknown;

interface PreparedQuery {
  readonly query: Query;
  readonly mode: 'arrays' | 'objects' | 'raw';
  readonly executeMethod: Method | 'values';
  readonly logger: Logger;
  readonly mapper: ((rows: unknown[]) => unknown[]) | undefined;
}

/** The exports of Drizzle 1.0 that this file uses. */
interface Drizzle1 {
  readonly DefaultLogger: new () => Logger;
  readonly SQLiteDialect: BaseConstructor;
  readonly SQLiteRemoteSession: new (...parts: unknown[]) => { prepareQuery(...parts: unknown[]): PreparedQuery };
  readonly SQLiteAsyncTransaction: BaseConstructor;
  readonly SqliteRemoteDatabase: BaseConstructor;
  readonly jitCompatCheck: (jit: boolean | undefined) => boolean;
  readonly refineSqliteCodecs: (codecs: Record<string, { normalize: ValueConverter }>) => unknown;
  readonly booleanFromInteger: ValueConverter;
  readonly dateFromStoredSeconds: ValueConverter;
  readonly dateFromStoredMilliseconds: ValueConverter;
  readonly bufferFromBinary: ValueConverter;
}

const drizzle = drizzleExports<Drizzle1>(1);
const SqliteRemoteDatabase: BaseConstructor = drizzle.SqliteRemoteDatabase;

interface Config {
  readonly relations?: object;
  readonly logger?: boolean | Logger;
  readonly jit?: boolean;
  readonly codecs?: unknown;
}

/** The settings that all sessions of a database share. */
interface SessionSettings {
  readonly dialect: object;
  readonly relations: object;
  readonly options: object;
}

const utf8 = new TextDecoder();
const textOf = (value: Uint8Array | string): string => (typeof value === 'string' ? value : utf8.decode(value));

/** Returns the conversions from stored values to column types, which Drizzle 1.0 expects from the driver. */
function defaultCodecs(): unknown {
  const conversions: Record<string, ValueConverter> = {
    integer: Number,
    'integer:boolean': drizzle.booleanFromInteger,
    'integer:timestamp': drizzle.dateFromStoredSeconds,
    'integer:timestamp_ms': drizzle.dateFromStoredMilliseconds,
    real: Number,
    'text:json': JSON.parse,
    blob: drizzle.bufferFromBinary,
    'blob:json': (value: Uint8Array | string): unknown => JSON.parse(textOf(value)),
    'blob:bigint': (value: Uint8Array | string) => BigInt(textOf(value)),
    numeric: String,
    'numeric:number': Number,
    'numeric:bigint': BigInt,
  };
  const codecs = Object.entries(conversions).map(([type, normalize]) => [type, { normalize }] as const);
  return drizzle.refineSqliteCodecs(Object.fromEntries(codecs));
}

type Method = 'all' | 'get' | 'run';

interface BatchQuery {
  readonly sql: string;
  readonly params: unknown[];
  readonly method: Method;
  readonly rowMode?: RowForm;
}

async function runQuery(executor: DbClient, { sql, params, method, rowMode = 'object' }: BatchQuery): Promise<unknown> {
  const result = await createQuery(executor, sql, params, rowMode).result();
  if (method === 'run') return result;
  return method === 'get' ? result.rows[0] : result.rows;
}

/** Returns the functions through which the proxy driver runs statements. */
function proxyCallbacks(executor: DbClient): object {
  const callback =
    (method: Method) =>
    (sql: string, params: unknown[], rowMode: RowForm = 'object'): Promise<unknown> =>
      runQuery(executor, { sql, params, method, rowMode });
  const batch = (queries: readonly BatchQuery[]): Promise<unknown[]> =>
    executor.transaction(async transaction => {
      const results: unknown[] = [];
      for (const query of queries) results.push(await runQuery(transaction, query));
      return results;
    });
  return { all: callback('all'), get: callback('get'), run: callback('run'), batch };
}

function createLivePlan(
  executor: DbClient,
  { query, mode, executeMethod, logger, mapper }: PreparedQuery,
): LiveQuerySpec {
  const map = (rows: unknown[]): unknown => {
    const mapped = mapper === undefined ? rows : mapper(rows);
    return executeMethod === 'get' ? mapped[0] : mapped;
  };
  return { executor, query, form: mode === 'arrays' ? 'array' : 'object', logger, map };
}

class Drizzle1Session extends drizzle.SQLiteRemoteSession {
  readonly #executor: DbClient;
  readonly #settings: SessionSettings;

  constructor(executor: DbClient, settings: SessionSettings) {
    super(proxyCallbacks(executor), settings.dialect, settings.relations, settings.options);
    this.#executor = executor;
    this.#settings = settings;
  }

  override prepareQuery(...parts: unknown[]): PreparedQuery {
    const prepared = super.prepareQuery(...parts);
    return Object.assign(prepared, { livePlan: () => createLivePlan(this.#executor, prepared) });
  }

  transaction<T>(work: (transaction: object) => Promise<T>, config?: TransactionConfig): Promise<T> {
    const { dialect, relations } = this.#settings;
    const wrap = (executor: DbClient): object =>
      new drizzle.SQLiteAsyncTransaction('async', dialect, new Drizzle1Session(executor, this.#settings), relations);
    return runInTransaction(this.#executor, transaction => work(wrap(transaction)), config);
  }
}

export class Database1 extends SqliteRemoteDatabase {
  readonly $client: DbClient;

  constructor(client: DbClient, { relations = {}, logger, jit, codecs = defaultCodecs(), ...rest }: Config) {
    const dialect = new drizzle.SQLiteDialect({ codecs, useJitMappers: drizzle.jitCompatCheck(jit) });
    const options = { ...rest, logger: logger === true ? new drizzle.DefaultLogger() : logger || undefined };
    super('async', dialect, new Drizzle1Session(client, { dialect, relations, options }), relations);
    this.$client = client;
  }
}
