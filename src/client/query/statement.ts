/** A prepared statement. It is compiled once per connection and then executed by id. */

import { checkParameters } from '../values/parameters.ts';
import { ParsedSql, type BoundSql } from '../parsing/parsed-sql.ts';
import { Query, rejectedQuery, trackedQuery, type QueryBackend } from './query.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type {
  CallOptions,
  ExecResult,
  NamedParameters,
  Parameter,
  QueryOptions,
  Row,
  RowOptions,
  Value,
} from '../types.ts';
import { checkCallOptions, type ClientSettings } from '../options.ts';

type ParameterSettings = Pick<ClientSettings, 'dateParameters' | 'numberedParameters'>;

export class Statement<R> {
  /** @internal */
  readonly plan: ParsedSql;
  readonly #backend: QueryBackend;
  readonly #options: RowOptions;
  readonly #settings: ParameterSettings;
  readonly #finalize: (plan: ParsedSql) => void;
  #isClosed = false;

  /** @internal */
  constructor(
    backend: QueryBackend,
    sql: string,
    options: RowOptions,
    settings: ParameterSettings,
    finalize: (plan: ParsedSql) => void,
  ) {
    this.plan = new ParsedSql(sql, { prepared: true });
    if (this.plan.statements.length > 1) {
      throw new DqliteError('USAGE', 'a prepared statement must be a single statement', { sql });
    }
    this.#backend = backend;
    this.#options = options;
    this.#settings = settings;
    this.#finalize = finalize;
  }

  /** Returns a query with these values. It is sent when it is awaited or iterated. */
  query(
    parameters: readonly Parameter[] | NamedParameters | undefined,
    options: QueryOptions & { readonly rows: 'array' },
  ): Query<Value[]>;
  query(
    parameters: readonly Parameter[] | NamedParameters | undefined,
    options: QueryOptions & { readonly rows: 'object' },
  ): Query<R extends readonly Value[] ? Row : R>;
  query(
    parameters?: readonly Parameter[] | NamedParameters,
    options?: QueryOptions & { readonly rows?: undefined },
  ): Query<R>;
  query(parameters: readonly Parameter[] | NamedParameters = [], options: QueryOptions = {}): Query<unknown> {
    try {
      return trackedQuery(this.#backend, this.#bind(parameters, options), { ...this.#options, ...options });
    } catch (error) {
      return rejectedQuery(this.#backend, this.plan.sql, error);
    }
  }

  /** Runs a statement that returns no rows. */
  async run(parameters: readonly Parameter[] | NamedParameters = [], options: CallOptions = {}): Promise<ExecResult> {
    return new Query<R>(this.#backend, this.#bind(parameters, options), options).run();
  }

  #bind(parameters: readonly Parameter[] | NamedParameters, options: QueryOptions): BoundSql {
    const { plan } = this;
    if (this.#isClosed) throw new DqliteError('CLOSED', 'the statement was closed', { sql: plan.sql });
    this.#backend.unstartedWrites?.markResent(plan.sql, parameters);
    const bound = plan.bind(parameters, this.#settings.numberedParameters);
    checkParameters(bound.parameters, this.#settings.dateParameters);
    checkCallOptions(options);
    return bound;
  }

  /** Frees the statement on the servers. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#finalize(this.plan);
  }

  [Symbol.dispose](): void {
    this.close();
  }
}
