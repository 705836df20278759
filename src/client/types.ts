/** The public types of the client: options, values, results. */

import type { Dial, Protection } from '../host/types.ts';
import type { Real } from './values/real.ts';

/**
 * What can be bound. A whole number is sent as INTEGER, another one as FLOAT; `real(1)` sends a whole number as FLOAT.
 * Integers beyond 2^53 must be bigints. A Date is sent as text in UTC, as SQLite writes it: `2026-05-05 12:00:00`, with
 * milliseconds if they are not 0 (see `dateParameters`). `undefined`, NaN, an invalid Date and a
 * bigint of more than 64 bits are DqliteError USAGE. So is text with a NUL, if the server is C dqlite.
 */
export type Parameter = null | number | bigint | string | boolean | Uint8Array | Date | Real;

/**
 * Values for `:a`, `@a` and `$a`, by name without the mark: `{ a: 1 }`. Each name of the statement needs a value, and
 * there must be no others. All parameters of the statement need names: `?` takes an array.
 */
export type NamedParameters = Readonly<Record<string, Parameter>>;

/**
 * What a row holds. INTEGER is a number (or a bigint or a string, by option), FLOAT a number, TEXT a string, BLOB a
 * Uint8Array (or a string in base64, by option), NULL null. The declared type of a column matters in two cases: an INTEGER in a BOOLEAN column is a
 * boolean; text or a number in a DATE, DATETIME or TIMESTAMP column is a Date, by option. The number may count seconds
 * or smaller units since 1970, or days as `julianday()` does, or have the digits of the date: 20240305. Servers
 * of C dqlite send NULL in a BOOLEAN column as false, and empty text in a date column as null.
 */
export type Value = null | number | bigint | string | boolean | Uint8Array | Date;

/** A row by default: column names to values. If two columns have one name, the last one is seen: use an alias. */
export type Row = Record<string, Value>;

/**
 * What INTEGERs of rows become. `number` (default): one beyond 2^53 is a RangeError that names the column. `bigint` and
 * `string`: all of them, whatever their size. `JSON.stringify` accepts no bigint, and `string` loses nothing in JSON.
 */
export type Integers = 'number' | 'bigint' | 'string';

/**
 * How a Date is sent. `sqlite` (default): `2026-05-05 12:00:00`, which equals what CURRENT_TIMESTAMP writes, and sorts
 * with it. `iso`: `2026-05-05T12:00:00.000Z`, for tables in which all times have this form.
 */
export type DateParameters = 'sqlite' | 'iso';

/**
 * What BLOBs of rows become. `bytes` (default): a Uint8Array, which `JSON.stringify` turns into an object with a property
 * for each byte. `base64`: a string, for results that become JSON.
 */
export type Blobs = 'bytes' | 'base64';

/** The form of the rows. */
export interface RowOptions {
  /** `object` (default): by column name. `array`: in column order. */
  readonly rows?: 'object' | 'array' | undefined;
  readonly integers?: Integers | undefined;
  /** `stored` (default): as it is in the table. `date`: columns declared DATE, DATETIME or TIMESTAMP give a Date. */
  readonly dates?: 'stored' | 'date' | undefined;
  readonly blobs?: Blobs | undefined;
}

/** When to cancel a call. */
export interface CallOptions {
  /** Cancels the call, on the server too. The call rejects with DqliteError ABORTED, unless it was already done. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Time limit of the whole call, including the wait for a connection. The call then rejects with DqliteError TIMEOUT.
   * 0: no limit.
   */
  readonly timeoutMs?: number | undefined;
}

export interface QueryOptions extends RowOptions, CallOptions {
  /**
   * A token from `db.token()`, of any instance. A client with `reads: 'local'` then waits until its own node has what was
   * written before, for up to a second, and otherwise reads from the leader. Other clients always see it. A text that is no
   * token of this cluster has no effect, so it may come from a cookie.
   */
  readonly after?: string | null | undefined;
}

export interface Column {
  readonly name: string;
  /**
   * The type that the table column is declared with, as it was written. Undefined for expressions, for columns without
   * a type, and from servers of C dqlite.
   */
  readonly declaredType: string | undefined;
}

/** What a statement has changed. */
export interface ExecResult {
  /**
   * The number of rows that the statement inserted, updated or deleted; of several statements, the last one that can do
   * so counts. With RETURNING it is the number of rows that were returned.
   */
  readonly rowsAffected: number;
  /**
   * The rowid of the last row that the statement inserted, 0 if it inserted none. With RETURNING it is 0: return the id.
   * After an upsert that has updated a row, and for a table without rowids, it has no meaning. In JSON it is a number; a
   * string beyond 2^53, or with `integers: 'string'`.
   */
  readonly lastInsertId: bigint;
}

/** Everything that the server answered. */
export interface QueryResult<R = Row> extends ExecResult {
  readonly columns: readonly Column[];
  readonly rows: R[];
}

export interface PoolOptions {
  /** Connections that are kept open when nothing happens. Default 0. */
  readonly minConnections?: number | undefined;
  /** The most connections. A call that finds all of them busy waits. Default 16. */
  readonly maxConnections?: number | undefined;
  /** Idle time after which a connection is closed. Default 60 s. */
  readonly idleTimeoutMs?: number | undefined;
  /** How long a call, with all its attempts, waits for a connection, finding the leader included. Default 10 s. */
  readonly acquireTimeoutMs?: number | undefined;
  /** How often the client checks whether the server of an idle connection is alive and still leads. Default 5 s. */
  readonly checkIntervalMs?: number | undefined;
}

export interface ConnectOptions extends PoolOptions, Protection {
  /**
   * Where to ask for the leader: `host:port`, `@name`, or the name of an SRV record, which begins with `_`. One server
   * that is up is enough: it names the others. If the addresses that the cluster uses cannot be dialled from here
   * (published ports, tunnels), list an address of each server.
   */
  readonly servers: readonly string[];
  /** The database's name. It is created at first use. */
  readonly database: string;
  /** Makes the connections, to nodes behind the HTTPS server of an application. Excludes `secret` and `tls`. */
  readonly dial?: Dial | undefined;
  /** Time limit for connecting to one server. Default 5 s. */
  readonly connectTimeoutMs?: number | undefined;
  /** The time limit of calls that set none. Default 0, no limit. */
  readonly timeoutMs?: number | undefined;
  /**
   * How long the client retries a write that finds the database locked, with growing pauses. Default 5 s. The time that
   * a server of this project itself waits for the lock counts too (`serve --busy-timeout-ms`, default 5 s).
   */
  readonly busyTimeoutMs?: number | undefined;
  /**
   * How long a server itself lets a write wait for the lock. 0: not at all. Default: as the server is set. Older servers, and
   * those of C dqlite, do as they are set.
   */
  readonly lockTimeoutMs?: number | undefined;
  /** How long a cancelled call waits for the server to stop before its connection is closed. Default 1 s. */
  readonly cancelGraceMs?: number | undefined;
  /**
   * Whether `"name"` is a string if there is no column `name`. Default false: it is an error, as with SQLITE_DQS=0.
   * Servers of C dqlite always read it as a string then.
   */
  readonly doubleQuotedStrings?: boolean | undefined;
  /** The default for queries that do not set it. */
  readonly integers?: Integers | undefined;
  /** The default for queries that do not set it. */
  readonly dates?: 'stored' | 'date' | undefined;
  /** The default for queries that do not set it. */
  readonly blobs?: Blobs | undefined;
  /** The form in which Dates are sent as parameters. */
  readonly dateParameters?: DateParameters | undefined;
}

export interface TransactionOptions extends CallOptions {
  /**
   * `immediate` (default without `retries`): takes the write lock at once, and waits for it if necessary. `concurrent`
   * (default with `retries`): an optimistic transaction, which takes no lock while the function runs. If another client
   * changes what the function has read, or takes a rowid that it has read, COMMIT fails with SQLITE_BUSY_SNAPSHOT and the
   * function runs again; the last time with the lock. `deferred`: for reads that must all see the same state.
   */
  readonly mode?: 'immediate' | 'concurrent' | 'deferred' | undefined;
  /**
   * How often the function is run again when the transaction failed and provably had no effect: the database was
   * locked, the server no longer led, or the connection broke before COMMIT was sent. Default 0: then the function runs
   * at most once. Beginning is tried again in any case, because the function has not run then.
   */
  readonly retries?: number | undefined;
}

/** For `batch`: SQL, or SQL with its parameters, or a template. */
export interface BatchStatement {
  readonly sql: string;
  readonly parameters?: readonly Parameter[] | NamedParameters | undefined;
}

export type ServerRole = 'voter' | 'standby' | 'spare';

export interface Server {
  readonly id: bigint;
  readonly address: string;
  readonly role: ServerRole;
}
