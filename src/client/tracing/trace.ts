/** The information about one call that is published on the tracing channels. */

import { parseAddress } from '../../base/host/index.ts';
import { isError, DqliteError } from '../../base/lib/errors.ts';
import { isTransactionControl, type StatementInfo } from '../../base/sql/statements.ts';
import { summarizeSql, withoutLiterals } from '../../base/sql/summary.ts';

/** The message on the tracing channels `dqlite-node:query`, `dqlite-node:transaction` and `dqlite-node:connect`. One object per call. */
export interface Trace {
  /** A name for the span: `SELECT user`, `TRANSACTION app.db` or `CONNECT app.db`. */
  readonly name: string;
  readonly database: string;
  /** The SQL text, without the values of its parameters. Undefined for a transaction and a connection. */
  readonly query: string | undefined;
  /** The host of the server that the call last used. Initially the leader's host, if known. */
  readonly serverAddress: string | undefined;
  readonly serverPort: number | undefined;
  /** The error, if the call failed. */
  readonly error?: unknown;
  /**
   * The OpenTelemetry attributes known so far: `db.system.name`, `db.namespace`, `db.query.text`, `db.query.summary`,
   * `db.operation.name`, `db.operation.batch.size`, `db.response.status_code`, `server.address`, `server.port` and
   * `error.type`. In SQL without parameters, string and number literals are replaced with `?`.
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

  constructor(database: string, server: string | undefined, subject: TraceSubject) {
    this.database = database;
    if (typeof subject === 'string') {
      this.name = `${subject} ${database}`;
      this.query = undefined;
      this.#baseAttributes = { 'db.operation.name': subject };
    } else {
      this.#baseAttributes = attributesOf(subject);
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
    return {
      'db.system.name': 'sqlite',
      'db.namespace': database,
      ...this.#baseAttributes,
      ...(serverAddress === undefined ? {} : { 'server.address': serverAddress }),
      ...(serverPort === undefined ? {} : { 'server.port': serverPort }),
      ...(error === undefined ? {} : attributesOfError(error)),
    };
  }
}

const SUMMARY_ATTRIBUTE = 'db.query.summary';

function attributesOf({ sql, statements }: Exclude<TraceSubject, string>): Record<string, string | number> {
  const summary = summarizeSql(sql);
  const count = statements.filter(statement => !isTransactionControl(statement)).length;
  return {
    'db.query.text': statements.some(({ parameterCount }) => parameterCount > 0) ? sql : withoutLiterals(sql),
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
