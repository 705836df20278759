/** The query methods shared by the client and transactions. */

import { notify } from '../coordination/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { CollectingCall } from '../transport/call.ts';
import { withHelpers, Fragment, type SqlHelpers, type TemplateValue } from '../parsing/fragment.ts';
import { CALL_OPTIONS, checkCallOptions, checkOverrides, type ClientOptionValues } from '../options.ts';
import { checkParameters } from '../values/parameters.ts';
import type { BoundSql, ParsedSql, ParsedSqlCache } from '../parsing/parsed-sql.ts';
import { rejectedQuery, trackedQuery, type Query } from './query.ts';
import {
  AS_STORED,
  BOOLEAN_FILTER,
  LARGE_AS_BIGINT,
  type BooleanFilter,
  type RowFormat,
} from '../values/row-decoder.ts';
import { RowIterator } from './row-iterator.ts';
import type { OpenedStream } from '../transport/row-stream.ts';
import { Statement } from './statement.ts';
import type { UnstartedWrites } from './unstarted-writes.ts';
import type {
  BatchStatement,
  CallOptions,
  ExecResult,
  NamedParameters,
  Parameter,
  QueryOptions,
  Row,
  RowOptions,
  Value,
} from '../types.ts';

/** The type of `` db.sql`...` ``. It creates a query, and has the same helpers as `sql`. */
export interface QueryTag extends SqlHelpers {
  <R = Row>(strings: TemplateStringsArray, ...values: readonly TemplateValue[]): Query<R>;
}

export abstract class Executor {
  readonly #sqlCache: ParsedSqlCache;
  /** @internal */
  protected readonly defaults: ClientOptionValues;

  /**
   * Creates a query from a template. Each `${value}` is sent as a bound parameter. The query runs when it is awaited or
   * iterated, and it can also be embedded in another template.
   *
   *     const users = await db.sql<User>`SELECT * FROM user WHERE id = ${id}`;
   *     for await (const row of db.sql`SELECT * FROM log`) console.log(row);
   */
  readonly sql: QueryTag = withHelpers(
    <R = Row>(strings: TemplateStringsArray, ...values: readonly TemplateValue[]) => {
      let bound: BoundSql | undefined;
      try {
        if (!Array.isArray(strings)) {
          throw new DqliteError('USAGE', 'sql must be used as a template tag', {
            hint: 'use sql`...`, or query(text, parameters)',
          });
        }
        bound = this.#sqlCache.ofTemplate(strings, values);
        return this.#createQuery<R>(bound, {});
      } catch (error) {
        return rejectedQuery<R>(this, bound?.plan.sql ?? [strings].flat().join('?'), error);
      }
    },
  );

  /** @internal */
  constructor(sqlCache: ParsedSqlCache, defaults: ClientOptionValues) {
    this.#sqlCache = sqlCache;
    this.defaults = defaults;
  }

  /** Undefined outside transactions, where no commit could check them. @internal */
  get unstartedWrites(): UnstartedWrites | undefined {
    return undefined;
  }

  /** Creates a query, which runs when awaited or iterated. Pass an array for `?` parameters, or an object for `:a`, `@a` and `$a`. */
  query(
    sql: string,
    parameters: readonly Parameter[] | NamedParameters | undefined,
    options: QueryOptions & { readonly rows: 'array' },
  ): Query<Value[]>;
  query<R = Row>(
    sql: string,
    parameters?: readonly Parameter[] | NamedParameters,
    options?: QueryOptions & { readonly rows?: 'object' | undefined },
  ): Query<R>;
  query(
    sql: string,
    parameters: readonly Parameter[] | NamedParameters = [],
    options: QueryOptions = {},
  ): Query<unknown> {
    try {
      return this.#createQuery(this.#bind(this.#sqlCache.of(sql), parameters), options);
    } catch (error) {
      return rejectedQuery(this, sql, error);
    }
  }

  #bind(plan: ParsedSql, parameters: readonly Parameter[] | NamedParameters): BoundSql {
    this.unstartedWrites?.markResent(plan.sql, parameters);
    return plan.bind(parameters, this.defaults.numberedParameters);
  }

  #createQuery<R>(bound: BoundSql, options: QueryOptions): Query<R> {
    const { plan, parameters } = bound;
    if (plan.statements.length > 1) {
      throw new DqliteError(
        'USAGE',
        `a query must be a single statement, but this one has ${plan.statements.length} statements`,
        { hint: 'use exec() to run several statements, or batch() to run them as one transaction', sql: plan.sql },
      );
    }
    checkParameters(parameters, this.defaults.dateParameters);
    checkCallOptions(options);
    this.checkAllowed(plan);
    return trackedQuery<R>(this, bound, options);
  }

  /**
   * Runs one or more statements that return no rows. They do not form a transaction: if one fails, the earlier ones
   * remain committed (see `batch`). Rejects with DqliteError USAGE if a statement would return rows.
   */
  async exec(
    sql: string,
    parameters: readonly Parameter[] | NamedParameters = [],
    options: CallOptions = {},
  ): Promise<ExecResult> {
    const plan = this.#sqlCache.of(sql);
    const bound = this.#bind(plan, parameters);
    checkParameters(bound.parameters, this.defaults.dateParameters);
    checkCallOptions(options);
    this.checkAllowed(plan);
    for (const statement of plan.statements) {
      if (!statement.returnsRows || statement.verb === 'PRAGMA') continue;
      throw new DqliteError('USAGE', `${statement.verb}${statement.returning ? ' ... RETURNING' : ''} returns rows`, {
        hint: 'use query() or sql`...`',
        sql,
      });
    }
    return (await this.collect(bound, options)).result;
  }

  /**
   * Creates a prepared statement, which each connection compiles once, unless its plan depends on a parameter. Close it when you are done.
   *
   *     const byId = db.prepare<User>('SELECT * FROM user WHERE id = ?');
   *     const [user] = await byId.query([id]);
   */
  prepare(sql: string, options: RowOptions & { readonly rows: 'array' }): Statement<Value[]>;
  prepare<R = Row>(sql: string, options?: RowOptions & { readonly rows?: 'object' | undefined }): Statement<R>;
  prepare(sql: string, options: RowOptions = {}): Statement<unknown> {
    checkOverrides('prepare()', options, this.defaults, CALL_OPTIONS);
    const statement = new Statement<unknown>(this, sql, options, this.defaults, plan => this.finalize(plan));
    this.checkAllowed(statement.plan);
    return statement;
  }

  /** Runs statements as one transaction, in a single request if the server supports that. Returns the result of the last statement. */
  abstract batch(
    statements: readonly (string | BatchStatement | Fragment)[],
    options?: CallOptions,
  ): Promise<ExecResult>;

  /**
   * Sends a message to every listener on a channel (`listen`). In a transaction, the message is delivered if and only
   * if the transaction commits. It passes through JSON, and can have up to 4 MiB.
   *
   *     await tx.notify('orders', { id });
   */
  notify(channel: string, message?: unknown, options: CallOptions = {}): Promise<void> {
    return notify(this, statements => this.execAtomically(statements, options), channel, message, options);
  }

  /** @internal */
  protected execAtomically(statements: readonly string[], options: CallOptions): Promise<ExecResult> {
    return this.batch(statements, options);
  }

  /** @internal */
  abstract collect(bound: BoundSql, options: QueryOptions): Promise<CollectingCall>;

  /** A write with RETURNING completes before the loop gets its first row. Other queries stream their rows. @internal */
  iterate(bound: BoundSql, options: QueryOptions): AsyncIterableIterator<unknown> {
    if (bound.plan.firstStatement.returning || !bound.plan.returnsRows) return this.#iterateCollected(bound, options);
    return new RowIterator(() => this.openStream(bound, options));
  }

  async *#iterateCollected(bound: BoundSql, options: QueryOptions): AsyncGenerator<unknown, void> {
    const { rows } = await this.collect(bound, options);
    yield* rows;
  }

  /** @internal */
  live({ plan }: BoundSql, _options: QueryOptions, _resume: boolean): AsyncGenerator<unknown[], void> {
    throw new DqliteError('USAGE', 'a live query cannot run in a transaction or on a reserved connection', {
      hint: 'create the query with the client',
      sql: plan.sql,
    });
  }

  /** Starts a streaming query. @internal */
  protected abstract openStream(bound: BoundSql, options: QueryOptions): Promise<OpenedStream>;

  /** Frees the plan's prepared statements on the server. @internal */
  protected abstract finalize(plan: ParsedSql): void;

  /** Throws DqliteError USAGE for a statement that is not allowed here. `isInBatch` is true within a batch. @internal */
  protected abstract checkAllowed(plan: ParsedSql, isInBatch?: boolean): void;

  /** @internal */
  protected rowFormatOf(options: RowOptions & { readonly [BOOLEAN_FILTER]?: BooleanFilter }): RowFormat {
    const { rows, integers, dates, blobs } = options;
    const { defaults } = this;
    return {
      asArrays: rows === 'array',
      integers: integers ?? defaults.integers,
      dates: (dates ?? defaults.dates) === 'date',
      blobs: blobs ?? defaults.blobs,
      booleans: options[BOOLEAN_FILTER] ?? !(AS_STORED in options),
      largeAsBigint: defaults.integers === 'bigint' && LARGE_AS_BIGINT in options,
    };
  }

  /** Checks the statements of a `batch`, and returns them with their parameters. @internal */
  protected bindAll(statements: readonly (string | BatchStatement | Fragment)[]): BoundSql[] {
    return statements.map((statement, i) => {
      const { sql, parameters = [] } = typeof statement === 'string' ? { sql: statement } : statement;
      const plan = this.#sqlCache.of(sql);
      const bound = statement instanceof Fragment ? plan.bindFragment(statement) : this.#bind(plan, parameters);
      checkParameters(bound.parameters, this.defaults.dateParameters);
      this.checkAllowed(plan, true);
      if (plan.statements.length > 1 || plan.returnsRows) {
        const problem = plan.returnsRows ? 'returns rows' : 'contains several statements';
        throw new DqliteError('USAGE', `statement ${i + 1} of the batch ${problem}`, {
          hint: plan.returnsRows ? 'use transaction()' : 'pass each statement separately',
          sql,
        });
      }
      return bound;
    });
  }
}
