/** The information about one call that is published on the tracing channels. */

import { parseAddress } from '../../base/host/index.ts';
import { isError, DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { isTransactionControl, type StatementInfo } from '../../base/sql/statements.ts';
import { summarizeSql } from '../../base/sql/summary.ts';
import { withoutLiterals } from './query-text.ts';

/** The message on the tracing channels `dqlite-node:query`, `dqlite-node:transaction` and `dqlite-node:connect`. One object per call. */
export interface Trace {
  /** A name for the span: `SELECT user`, `TRANSACTION app.db` or `CONNECT app.db`. */
  readonly name: string;
  readonly database: string;
  /** The SQL text, with its literals but without parameter values. Undefined for a transaction and a connection. */
  readonly query: string | undefined;
  /** The host of the server that the call last used. Initially the leader's host, if known. */
  readonly serverAddress: string | undefined;
  readonly serverPort: number | undefined;
  /** The error, if the call failed. */
  readonly error?: unknown;
  /**
   * The OpenTelemetry attributes known so far: `db.system.name`, `db.namespace`, `db.query.text`, `db.query.summary`,
   * `db.operation.name`, `db.operation.batch.size`, `db.response.status_code`, `server.address`, `server.port` and
   * `error.type`. The text has no comments, and `?` in place of each literal and parameter.
   */
  readonly attributes: Readonly<Record<string, string | number>>;
}

/** The SQL of a query, or the name of another operation. */
export type TraceSubject =
  | 'TRANSACTION'
  | 'CONNECT'
  | { readonly sql: string; readonly statements: readonly StatementInfo[] };

/** The implementation of `Trace`. The client updates its server address during the call. */
export class CallTrace implements Trace {
  readonly name: string;
  readonly database: string;
  readonly query: string | undefined;
  serverAddress: string | undefined = undefined;
  serverPort: number | undefined = undefined;
  error?: unknown;
  readonly #baseAttributes: Readonly<Record<string, string | number>>;

  constructor(database: string, server: string | undefined, subject: TraceSubject, strictNames: boolean) {
    this.database = database;
    if (typeof subject === 'string') {
      this.name = `${subject} ${database}`;
      this.query = undefined;
      this.#baseAttributes = { 'db.operation.name': subject };
    } else {
      this.#baseAttributes = attributesOf(subject, strictNames);
      const { [SUMMARY_ATTRIBUTE]: summary = `${subject.statements[0]!.verb} ${database}` } = this.#baseAttributes;
      this.name = String(summary);
      this.query = subject.sql;
    }
    if (server !== undefined) this.setServer(server);
  }

  setServer(server: string): void {
    const parsed = parseAddress(server);
    this.serverAddress = parsed.kind === 'tcp' ? parsed.host : server;
    this.serverPort = parsed.kind === 'tcp' ? parsed.port : undefined;
  }

  get attributes(): Readonly<Record<string, string | number>> {
    const { database, serverAddress, serverPort, error } = this;
    // In a statement that does not compile, any word can be a value.
    const mayBeInvalid = this.query !== undefined && error instanceof DqliteError && error.sqliteCode === SQLITE_ERROR;
    return {
      'db.system.name': 'sqlite',
      'db.namespace': database,
      ...this.#baseAttributes,
      ...(mayBeInvalid ? { [TEXT_ATTRIBUTE]: this.#baseAttributes[SUMMARY_ATTRIBUTE] ?? '?' } : {}),
      ...(serverAddress === undefined ? {} : { 'server.address': serverAddress }),
      ...(serverPort === undefined ? {} : { 'server.port': serverPort }),
      ...(error === undefined ? {} : attributesOfError(error)),
    };
  }
}

const TEXT_ATTRIBUTE = 'db.query.text';
const SUMMARY_ATTRIBUTE = 'db.query.summary';

function attributesOf(
  { sql, statements }: Exclude<TraceSubject, string>,
  strictNames: boolean,
): Record<string, string | number> {
  const text = withoutLiterals(sql, strictNames);
  const summary = summarizeSql(text);
  const count = statements.filter(statement => !isTransactionControl(statement)).length;
  return {
    [TEXT_ATTRIBUTE]: text,
    ...(summary === '' ? {} : { [SUMMARY_ATTRIBUTE]: summary }),
    ...(count > 1 ? { 'db.operation.batch.size': count } : {}),
  };
}

function attributesOfError(error: unknown): Record<string, string> {
  if (!(error instanceof DqliteError)) return { 'error.type': isError(error) ? error.name : '_OTHER' };
  const { code, sqliteCode, sqliteName = code } = error;
  return {
    'error.type': sqliteName,
    ...(sqliteCode === undefined ? {} : { 'db.response.status_code': String(sqliteCode) }),
  };
}
