/** A query is sent when it is awaited or iterated. `await` returns all rows, `for await` returns rows as they arrive. */

import { DqliteError } from '../../base/lib/errors.ts';
import { parseResume } from '../changes/resume.ts';
import { checkCallOptions } from '../options.ts';
import type { CollectingCall } from '../transport/call.ts';
import { unreadableResultError } from '../transport/failure.ts';
import { Fragment } from '../parsing/fragment.ts';
import { isCompleteWrite } from '../parsing/complete-write.ts';
import { ParsedSql, type BoundSql } from '../parsing/parsed-sql.ts';
import { RowIterator } from './row-iterator.ts';
import type { ExecResult, LiveOptions, QueryOptions, QueryResult, Row, Value } from '../types.ts';
import type { UnstartedWrites } from './unstarted-writes.ts';

/** Runs queries. Implemented by the client and by transactions. */
export interface QueryBackend {
  /** The client or transaction that this backend stands in for. */
  readonly owner?: QueryBackend;
  /** Set for a transaction. */
  readonly unstartedWrites?: UnstartedWrites | undefined;
  collect(bound: BoundSql, options: QueryOptions): Promise<CollectingCall>;
  iterate(bound: BoundSql, options: QueryOptions): AsyncIterableIterator<unknown>;
  live(bound: BoundSql, options: QueryOptions, resume: boolean): AsyncGenerator<unknown[], void>;
}

export class Query<R> extends Fragment implements Promise<R[]>, AsyncIterable<R> {
  readonly [Symbol.toStringTag] = 'Query';
  readonly #backend: QueryBackend;
  readonly #bound: BoundSql;
  readonly #options: QueryOptions;
  #rows: Promise<R[]> | undefined = undefined;
  #hasStarted = false;
  /** The query whose `with` created this one. */
  #original: Query<unknown> | undefined = undefined;

  /** Returns whether `value` is a query that nothing has started, and that runs on `backend` if that is given. @internal */
  static isUnstarted(value: unknown, backend?: QueryBackend): value is Query<unknown> {
    if (typeof value !== 'object' || value === null || !(#backend in value)) return false;
    return !value.#hasStarted && (backend === undefined || backend === (value.#backend.owner ?? value.#backend));
  }

  /** Returns whether `value` is a write that nothing has started, and that no transaction tracks. @internal */
  static isUntrackedWrite(value: unknown): value is Query<unknown> {
    if (!Query.isUnstarted(value) || value.#backend.unstartedWrites !== undefined) return false;
    return isCompleteWrite(value.#bound.plan.sql);
  }

  /** @internal */
  constructor(backend: QueryBackend, bound: BoundSql, options: QueryOptions) {
    super(bound.plan.sql, bound.byNumber ?? bound.parameters, bound.parameters);
    this.#backend = backend;
    this.#bound = bound;
    this.#options = options;
  }

  /** Returns a copy of the query with different options, such as a signal, a timeout or a row format. */
  with(options: QueryOptions & { readonly rows: 'array' }): Query<Value[]>;
  with(options: QueryOptions & { readonly rows: 'object' }): Query<R extends readonly Value[] ? Row : R>;
  with(options: QueryOptions & { readonly rows?: undefined }): Query<R>;
  with(options: QueryOptions = {}): Query<unknown> {
    checkCallOptions(options);
    const copy = new Query(this.#backend, this.#bound, { ...this.#options, ...options });
    copy.#original = this;
    return copy;
  }

  /** A write counts as started, because the other statement runs it. A read can safely run again. @internal */
  override onEmbedded(): void {
    if (!this.isRead) this.#markStarted();
  }

  /** @internal */
  get isRead(): boolean {
    return this.#bound.plan.isRead;
  }

  #markStarted(): void {
    this.#hasStarted = true;
    this.#backend.unstartedWrites?.markStarted(this.parameters);
    if (this.#original !== undefined) this.#original.#markStarted();
  }

  #collect(): Promise<CollectingCall> {
    this.#markStarted();
    return this.#backend.collect(this.#bound, this.#options);
  }

  /** Resolves with all rows. Awaiting again does not resend the query. Rejects with DqliteError, or RangeError (see `Value`). */
  // Query is deliberately a thenable, because `await` sends it.
  // oxlint-disable-next-line unicorn/no-thenable
  then<A = R[], B = never>(
    onRows?: ((rows: R[]) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.#rows ??= this.#collectRows();
    return this.#rows.then(onRows, onError);
  }

  catch<B = never>(onError?: ((error: unknown) => B | PromiseLike<B>) | null): Promise<R[] | B> {
    return this.then(undefined, onError);
  }

  finally(onEnd?: (() => void) | null): Promise<R[]> {
    return this.then().finally(onEnd);
  }

  async #collectRows(): Promise<R[]> {
    const { rows } = await this.#collect();
    return rows as R[];
  }

  /** Resolves with the first row, or undefined. Other rows are still transferred, so add LIMIT 1 if there are many. */
  async first(): Promise<R | undefined> {
    return (await this)[0];
  }

  /** Runs the query and returns its rows, columns and change counts. */
  async result(): Promise<QueryResult<R>> {
    const { rows, columns, result } = await this.#collect();
    return Object.assign(result, { columns, rows: rows as R[] });
  }

  /** Like `result`, for an adapter whose conversion can throw after the write has committed. @internal */
  async convertedResult<T>(convert: (result: QueryResult<R>) => T): Promise<T> {
    const { rows, columns, result, isCommitted } = await this.#collect();
    try {
      return convert(Object.assign(result, { columns, rows: rows as R[] }));
    } catch (error) {
      throw isCommitted && error instanceof RangeError ? unreadableResultError(error, true) : error;
    }
  }

  /** Runs a statement and returns its change counts. Rejects with DqliteError USAGE if it would return rows. */
  async run(): Promise<ExecResult> {
    if (this.#bound.plan.returnsRows) {
      this.#markStarted();
      throw new DqliteError('USAGE', 'run() is only for statements that return no rows', {
        hint: 'await the query directly, without run()',
        sql: this.sql,
      });
    }
    return (await this.#collect()).result;
  }

  /**
   * Returns the rows, and again whenever a commit changes them. A slow loop skips to the latest rows. The query must be
   * a SELECT statement that uses neither random numbers nor the current time. The loop ends when the client is closed.
   *
   *     for await (const rows of db.sql`SELECT * FROM orders WHERE user = ${me}`.live()) render(rows);
   */
  live({ signal = this.#options.signal, resume, ...others }: LiveOptions = {}): AsyncGenerator<R[], void> {
    const resumes = parseResume('live()', resume);
    this.#markStarted();
    return this.#backend.live(this.#bound, { ...this.#options, ...others, signal }, resumes) as AsyncGenerator<
      R[],
      void
    >;
  }

  /** Streams the rows, with backpressure. Breaking out of the loop cancels the query on the server. */
  [Symbol.asyncIterator](): AsyncIterableIterator<R> {
    this.#markStarted();
    return this.#backend.iterate(this.#bound, this.#options) as AsyncIterableIterator<R>;
  }
}

/** Returns a query for the application to start. A transaction tracks it, unless it is a read. */
export function trackedQuery<R>(backend: QueryBackend, bound: BoundSql, options: QueryOptions): Query<R> {
  const query = new Query<R>(backend, bound, options);
  if (!bound.plan.isRead) backend.unstartedWrites?.add(query.parameters, bound.plan.sql);
  return query;
}

const PLACEHOLDER_PLAN = new ParsedSql('BEGIN');

/** Returns a query that rejects with `error` without being sent, so that usage errors surface like all others. */
export function rejectedQuery<R>(owner: QueryBackend, sql: unknown, error: unknown): Query<R> {
  const { unstartedWrites } = owner;
  const bound: BoundSql = { plan: PLACEHOLDER_PLAN, parameters: [] };
  unstartedWrites?.add(bound.parameters, String(sql), error);
  const fail = async (): Promise<never> => {
    throw error;
  };
  const live = async function* (): AsyncGenerator<never, void> {
    yield await fail();
  };
  const runner: QueryBackend = { owner, unstartedWrites, collect: fail, iterate: () => new RowIterator(fail), live };
  // Embedding the query in a template throws the same error.
  return Object.defineProperty(new Query<R>(runner, bound, {}), 'sql', {
    get(): never {
      throw error;
    },
  });
}
