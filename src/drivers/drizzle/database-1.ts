/** The database for Drizzle 1.0: Drizzle's proxy driver, with the client's transactions in place of BEGIN and COMMIT. */

import { TextDecoder } from 'node:util';
import type { Logger, Query } from 'drizzle-orm';
import {
  runBatch,
  runInTransaction,
  fetchResult,
  withCopiedParameters,
  type DbClient,
  type TransactionConfig,
} from './executor.ts';
import { drizzleExports } from './installed.ts';
import type { LiveQuerySpec } from './live.ts';
import { RAW_FORMATS, ResultFormat, type SelectedField } from './result-format.ts';
import { unstartedQueries, watchBuilders } from './unstarted.ts';

type BaseConstructor = new (...parts: unknown[]) => object;
type ValueConverter = (value: never) => unknown;

type RowMapper = (rows: unknown[]) => unknown[];

interface PreparedQuery {
  readonly query: Query;
  readonly mode: 'arrays' | 'objects' | 'raw';
  readonly executeMethod: Method | 'values';
  readonly logger: Logger;
  readonly mapper: RowMapper | undefined;
}

type PrepareArguments = [
  query: Query,
  mode: PreparedQuery['mode'],
  isKept: boolean,
  method: unknown,
  mapper?: RowMapper,
  ...rest: unknown[],
];

interface Dialect {
  mapperGenerators: {
    readonly rows: (fields: readonly SelectedField[], ...rest: unknown[]) => RowMapper;
    readonly relationalRows: (config: { readonly selection: readonly SelectedField[] }) => RowMapper;
  };
}

interface BatchItem {
  _prepare(): PreparedQuery;
}

interface CountBuilder {
  readonly countConfig: unknown;
  build(): Query;
}

interface RemoteSession {
  prepareQuery(...parts: PrepareArguments): PreparedQuery;
  batch(queries: readonly BatchItem[]): Promise<unknown[]>;
}

/** The exports of Drizzle 1.0 that this file uses. */
interface Drizzle1 {
  readonly DefaultLogger: new () => Logger;
  readonly SQLiteDialect: new (config: object) => Dialect;
  readonly SQLiteRemoteSession: new (...parts: unknown[]) => RemoteSession;
  readonly SQLiteAsyncTransaction: BaseConstructor;
  readonly SqliteRemoteDatabase: BaseConstructor;
  readonly jitCompatCheck: (jit: boolean | undefined) => boolean;
  readonly refineSqliteCodecs: (codecs: Record<string, { normalize: ValueConverter }>) => unknown;
  readonly dateFromStoredSeconds: (value: unknown) => Date;
  readonly dateFromStoredMilliseconds: (value: unknown) => Date;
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
const numberUnlessBigint = (value: unknown): number | bigint => (typeof value === 'bigint' ? value : Number(value));
/** A TEXT column stores a timestamp as digits, which Drizzle 1.0.0-rc.5 would parse as a calendar date. */
const storedTimeOf = (value: unknown): unknown =>
  typeof value === 'string' && /^-?\d+$/.test(value) ? Number(value) : value;

/** Returns the conversions from stored values to column types, which Drizzle 1.0 expects from the driver. */
function defaultCodecs(): unknown {
  const conversions: Record<string, ValueConverter> = {
    integer: numberUnlessBigint,
    // The client reads a BOOLEAN column as a boolean, which the conversion of Drizzle 1.0.0-rc.5 always turns into false.
    'integer:boolean': (value: unknown) => Number(value) === 1,
    'integer:timestamp': (value: unknown) => drizzle.dateFromStoredSeconds(storedTimeOf(value)),
    'integer:timestamp_ms': (value: unknown) => drizzle.dateFromStoredMilliseconds(storedTimeOf(value)),
    real: numberUnlessBigint,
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
}

/** The format of the rows that each mapper converts. Drizzle passes a query's mapper to the session, but not its fields. */
const mapperFormats = new WeakMap<RowMapper, ResultFormat>();

function recordMapperFormats(dialect: Dialect): void {
  const { rows, relationalRows } = dialect.mapperGenerators;
  const record = (mapper: RowMapper, fields: readonly SelectedField[]): RowMapper => {
    mapperFormats.set(mapper, new ResultFormat('array', fields));
    return mapper;
  };
  dialect.mapperGenerators = {
    ...dialect.mapperGenerators,
    rows: (fields, ...rest) => record(rows(fields, ...rest), fields),
    relationalRows: config => record(relationalRows(config), config.selection),
  };
}

function formatOf({ mode, mapper }: Pick<PreparedQuery, 'mode' | 'mapper'>): ResultFormat {
  if (mode !== 'arrays') return RAW_FORMATS.object;
  return (mapper && mapperFormats.get(mapper)) ?? RAW_FORMATS.array;
}

async function runQuery(
  executor: DbClient,
  { sql, params, method }: BatchQuery,
  format: ResultFormat,
): Promise<unknown> {
  const result = await fetchResult(executor, sql, params, method === 'run' ? RAW_FORMATS.object : format);
  if (method === 'run') return result;
  return method === 'get' ? result.rows[0] : result.rows;
}

/** Returns the functions through which the proxy driver runs one statement. */
function proxyCallbacks(executor: DbClient, format: ResultFormat, onRun: () => void): object {
  const callback =
    (method: Method) =>
    (sql: string, params: unknown[]): Promise<unknown> => {
      onRun();
      return runQuery(executor, { sql, params, method }, format);
    };
  return { all: callback('all'), get: callback('get'), run: callback('run') };
}

function createLivePlan(executor: DbClient, prepared: PreparedQuery): LiveQuerySpec {
  const { query, executeMethod, logger, mapper } = prepared;
  const map = (rows: unknown[]): unknown => {
    const mapped = mapper === undefined ? rows : mapper(rows);
    return executeMethod === 'get' ? mapped[0] : mapped;
  };
  return { executor, query, format: formatOf(prepared), logger, map };
}

class Drizzle1Session extends drizzle.SQLiteRemoteSession {
  readonly #executor: DbClient;
  readonly #settings: SessionSettings;

  constructor(executor: DbClient, settings: SessionSettings) {
    super({}, settings.dialect, settings.relations, settings.options);
    this.#executor = executor;
    this.#settings = settings;
  }

  /** Each query gets a proxy session of its own, because the callbacks receive nothing that identifies its format. */
  #proxySession(callbacks: object): RemoteSession {
    const { dialect, relations, options } = this.#settings;
    return new drizzle.SQLiteRemoteSession(callbacks, dialect, relations, options);
  }

  override prepareQuery(...parts: PrepareArguments): PreparedQuery {
    const [, mode, , , mapper] = parts;
    const callbacks = proxyCallbacks(this.#executor, formatOf({ mode, mapper }), () =>
      unstartedQueries.delete(prepared),
    );
    const prepared: PreparedQuery = this.#proxySession(callbacks).prepareQuery(...parts);
    unstartedQueries.add(prepared);
    return Object.assign(prepared, { livePlan: () => createLivePlan(this.#executor, prepared) });
  }

  /** Returns the plan of a `$count`, which has no prepared query in Drizzle 1.0.0-rc.5. */
  countPlan(query: object): LiveQuerySpec | undefined {
    if (!('countConfig' in query)) return undefined;
    const plan = createLivePlan(
      this.#executor,
      this.prepareQuery((query as CountBuilder).build(), 'arrays', false, 'all'),
    );
    return { ...plan, map: rows => Number((rows as unknown[][])[0]![0]) };
  }

  override async batch(items: readonly BatchItem[]): Promise<unknown[]> {
    const prepared = items.map(item => item._prepare());
    for (const query of prepared) unstartedQueries.delete(query);
    const batch = (built: readonly BatchQuery[]): Promise<unknown[]> => {
      const queries = built.map(withCopiedParameters);
      return runBatch(this.#executor, queries, async transaction => {
        const results: unknown[] = [];
        for (const [i, query] of queries.entries())
          results.push(await runQuery(transaction, query, formatOf(prepared[i]!)));
        return results;
      });
    };
    return this.#proxySession({ batch }).batch(prepared.map(query => ({ _prepare: () => query })));
  }

  transaction<T>(work: (transaction: object) => Promise<T>, config?: TransactionConfig): Promise<T> {
    const { dialect, relations } = this.#settings;
    const wrap = (executor: DbClient): object =>
      new drizzle.SQLiteAsyncTransaction('async', dialect, new Drizzle1Session(executor, this.#settings), relations);
    return runInTransaction(this.#executor, $client => work(Object.assign(wrap($client), { $client })), config);
  }
}

export class Database1 extends SqliteRemoteDatabase {
  readonly $client: DbClient;

  constructor(client: DbClient, { relations = {}, logger, jit, codecs = defaultCodecs(), ...rest }: Config) {
    const dialect = new drizzle.SQLiteDialect({ codecs, useJitMappers: drizzle.jitCompatCheck(jit) });
    recordMapperFormats(dialect);
    watchBuilders(drizzle, dialect);
    const options = { ...rest, logger: logger === true ? new drizzle.DefaultLogger() : logger || undefined };
    super('async', dialect, new Drizzle1Session(client, { dialect, relations, options }), relations);
    this.$client = client;
  }
}
