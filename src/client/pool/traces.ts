/** Traces calls on Node's tracing channels `dqlite-node:query`, `dqlite-node:transaction` and `dqlite-node:connect`. */

import { tracingChannel, type TracingChannel } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import {
  HELPER_TABLES,
  JOB_TABLE,
  MIGRATION_TABLE,
  MISSING_JOB_SCHEMA,
  ONCE_TABLE,
} from '../../base/lib/helper-tables.ts';
import type { BoundSql } from '../parsing/parsed-sql.ts';
import type { OpenedStream } from '../transport/row-stream.ts';
import { CallTrace, type TraceSubject } from '../tracing/trace.ts';

const queryChannel = tracingChannel('dqlite-node:query');
const transactionChannel = tracingChannel('dqlite-node:transaction');
const connectChannel = tracingChannel('dqlite-node:connect');

export class CallTracer {
  readonly #database: string;
  readonly #leader: () => string | undefined;
  readonly #strictNames: boolean;

  /** `leader` returns the leader's address, if it is known. */
  constructor(database: string, leader: () => string | undefined, strictNames: boolean) {
    this.#database = database;
    this.#leader = leader;
    this.#strictNames = strictNames;
  }

  /** Traces a statement or script. `run` receives `bound` with the trace attached. */
  query<T>(bound: BoundSql, run: (bound: BoundSql) => Promise<T>): Promise<T> {
    if (!queryChannel.hasSubscribers) return run(bound);
    return traced(queryChannel, this.#createTrace(bound.plan), trace => run({ ...bound, trace }));
  }

  /** Opens a stream. The trace ends when the stream does. */
  stream(bound: BoundSql, open: (bound: BoundSql) => Promise<OpenedStream>): Promise<OpenedStream> {
    return queryChannel.hasSubscribers ? this.#tracedStream(bound, open) : open(bound);
  }

  async #tracedStream(bound: BoundSql, open: (bound: BoundSql) => Promise<OpenedStream>): Promise<OpenedStream> {
    const trace = this.#createTrace(bound.plan);
    let opening!: Promise<OpenedStream>;
    const { promise: completion, resolve: succeed, reject } = Promise.withResolvers<void>();
    const fail = (error: unknown): void => (isFirstUse(error, trace) ? succeed() : reject(error));
    const begin = (): Promise<void> => {
      opening = open({ ...bound, trace });
      return completion;
    };
    queryChannel.tracePromise(begin, trace).catch(() => {});
    try {
      const { stream, end } = await opening;
      const endTraced = async (): Promise<void> => {
        try {
          await end();
          succeed();
        } catch (error) {
          fail(error);
          throw error;
        }
      };
      return { stream, end: endTraced };
    } catch (error) {
      fail(error);
      throw error;
    }
  }

  transaction<T>(run: (trace?: CallTrace) => Promise<T>): Promise<T> {
    return transactionChannel.hasSubscribers
      ? traced(transactionChannel, this.#createTrace('TRANSACTION'), run)
      : run();
  }

  connect<T>(run: (trace?: CallTrace) => Promise<T>): Promise<T> {
    return connectChannel.hasSubscribers ? traced(connectChannel, this.#createTrace('CONNECT'), run) : run();
  }

  #createTrace(subject: TraceSubject): CallTrace {
    return new CallTrace(this.#database, this.#leader(), subject, this.#strictNames);
  }
}

/** Runs `work` inside a trace. Subscribers do not receive the result, because it can contain personal data. */
async function traced<T>(
  channel: TracingChannel,
  trace: CallTrace,
  work: (trace: CallTrace) => Promise<T>,
): Promise<T> {
  let result!: T;
  let expected: DqliteError | undefined;
  await channel.tracePromise(async () => {
    try {
      result = await work(trace);
    } catch (error) {
      if (!isFirstUse(error, trace)) throw error;
      expected = error;
    }
  }, trace);
  if (expected !== undefined) throw expected;
  return result;
}

/** The client learns from this error that it must create one of its own tables, so a trace does not report it. */
function isFirstUse(error: unknown, { query }: CallTrace): error is DqliteError {
  if (!(error instanceof DqliteError)) return false;
  if (query?.includes(JOB_TABLE) === true && MISSING_JOB_SCHEMA.test(error.message)) return true;
  const table = /no such table: (?:main\.)?(\w+)$/.exec(error.message)?.[1];
  // Only `once` lets this error end a transaction.
  if (table === undefined || query === undefined) return table === ONCE_TABLE;
  return table === MIGRATION_TABLE || HELPER_TABLES.has(table);
}
