/** The product's APIs behind one interface, so that one workload runs through each. */

import assert from 'node:assert/strict';
import { DqliteError, real, type Client, type Reserved, type Transaction } from '../../src/client/index.ts';
import { ParsedSql } from '../../src/client/parsing/parsed-sql.ts';
import { scanSql } from '../../src/base/sql/statements.ts';
import { SqliteError, type Database } from '../../src/drivers/sync/index.ts';
import type * as sqlite3 from '../../src/drivers/sync/sqlite3/index.ts';
import { counted, nameOfCode, type Answer } from './reference.ts';
import type { Step, Value } from './workload.ts';

/** One connection to one database. */
export interface Subject {
  /** Errors have primary result codes only. */
  readonly hasPrimaryCodes?: boolean;
  /** Rows are objects, and integers are numbers. */
  readonly hasObjects?: boolean;
  run(step: Step): Promise<Answer>;
  /** Runs several statements as one SQL string, up to the first error. */
  script?(sql: string, parameters: readonly Value[]): Promise<Answer>;
  /** Runs `work` in a transaction of the client, and commits it if `work` returns true. */
  transaction?(mode: 'concurrent' | 'lazy', work: (run: Subject['run']) => Promise<boolean>): Promise<Answer>;
  /** Returns the first result of a live query, without columns. Returns undefined if the query cannot be live. */
  live?(step: Step): Promise<Answer | undefined>;
  readonly inTransaction?: boolean;
  close(): Promise<unknown>;
}

/** The `committed` value of each failure of the asynchronous client. The other APIs have none. */
export const committedOf: WeakMap<Answer, DqliteError['committed']> = new WeakMap();

function failure(error: unknown): Answer {
  if (error instanceof SqliteError) return { error: error.message, code: error.code };
  if (!(error instanceof DqliteError) || error.sqliteCode === undefined) throw error;
  const answer = { error: error.message, code: nameOfCode(error.sqliteCode) };
  committedOf.set(answer, error.committed);
  return answer;
}

/** Keeps each number a REAL, as in the reference. The client would bind 1 as an INTEGER, which matches the text '1' instead of '1.0'. */
const withReals = (values: readonly Value[]): (Value | ReturnType<typeof real>)[] =>
  values.map(value => (Number.isInteger(value) ? real(value as number) : value));

/** The client's `collect` runs any statement, whether or not it returns rows. */
async function collect(on: Client | Transaction, plan: ParsedSql, values: readonly Value[]): Promise<Answer> {
  // The server must treat a missing parameter as NULL, whatever an earlier call has bound.
  const parameters = withReals(values.at(-1) === null ? values.slice(0, -1) : values);
  try {
    const { rows, columns, result } = await on.collect({ plan, parameters }, { rows: 'array', integers: 'bigint' });
    if (columns.length === 0) return counted(plan.sql, result.rowsAffected, () => result.lastInsertId);
    const stored = (rows as unknown[][]).map(row => row.map(storedValue));
    return { columns: columns.map(({ name }) => name), rows: stored };
  } catch (error) {
    return failure(error);
  }
}

const storedValue = (value: unknown): Value =>
  typeof value === 'boolean' ? BigInt(value) : value instanceof Uint8Array ? new Uint8Array(value) : (value as Value);

const ROLLED_BACK = new Error('rolled back');

/** `db` must have one connection, which is reserved during transactions. Every other SQL string runs as a prepared statement. */
export function clientSubject(db: Client): Subject {
  const plans = new Map<string, ParsedSql>();
  const planOf = (sql: string): ParsedSql => {
    if (!plans.has(sql))
      plans.set(sql, new ParsedSql(sql, { prepared: plans.size % 2 === 0 && !sql.startsWith('PRAGMA') }));
    return plans.get(sql)!;
  };
  let reserved: Reserved | undefined;
  const send = async (plan: ParsedSql, parameters: readonly Value[]): Promise<Answer> => {
    if (plan.lastTransactionControl !== undefined) reserved ??= await db.reserve();
    if (reserved === undefined) return collect(db, plan, parameters);
    const { session } = reserved;
    const answer = await collect(reserved, plan, parameters);
    // A script ends at its first error, and is then rolled back.
    if (plan.statements.length > 1 && 'error' in answer) await session.rollback();
    if (session.connection.transactionStatus === 'idle') {
      // Keep the connection, with its settings and temporary tables.
      session.hasAlteredState = false;
      await reserved.release();
      reserved = undefined;
    }
    return answer;
  };
  return {
    run: ({ sql, parameters }) => send(planOf(sql), parameters),
    script: (sql, parameters) => send(new ParsedSql(sql), parameters),
    // This is the status that the server has reported.
    get inTransaction() {
      return reserved !== undefined;
    },
    async transaction(mode, work) {
      const run = async (tx: Transaction): Promise<void> => {
        if (!(await work(({ sql, parameters }) => collect(tx, planOf(sql), parameters)))) throw ROLLED_BACK;
      };
      return db.transaction(run, { mode }).then(
        () => ({}),
        error => (error === ROLLED_BACK ? {} : failure(error)),
      );
    },
    close: () => db.close(),
  };
}

/**
 * Like `clientSubject`, but runs each transaction as a call of `db.transaction`: a lazy one for BEGIN, and a default one for
 * BEGIN IMMEDIATE. Calls `prepare` before the first one.
 */
export function callbackSubject(db: Client, prepare: () => Promise<void>): Subject {
  const outside = clientSubject(db);
  let prepared: Promise<void> | undefined;
  let open: { readonly tx: Transaction; end(commits: boolean): Promise<Answer> } | undefined;
  /** SQLite keeps a transaction open after a failed COMMIT, but the client rolls it back. */
  let awaitsRollback = false;
  const plans = new Map<string, ParsedSql>();

  const begin = async (mode: 'lazy' | 'immediate'): Promise<Answer> => {
    await (prepared ??= prepare());
    const [begun, decided] = [Promise.withResolvers<Answer>(), Promise.withResolvers<boolean>()];
    const work = async (tx: Transaction): Promise<void> => {
      open = { tx, end: commits => ((open = undefined), decided.resolve(commits), ended) };
      begun.resolve({});
      if (!(await decided.promise)) throw ROLLED_BACK;
    };
    const ended: Promise<Answer> = db.transaction(work, { mode }).then(
      () => ({}),
      error => (error === ROLLED_BACK ? {} : failure(error)),
    );
    return Promise.race([begun.promise, ended]);
  };

  const run = async (step: Step): Promise<Answer> => {
    const { sql, parameters } = step;
    if (sql === 'BEGIN' || sql === 'BEGIN IMMEDIATE') return begin(sql === 'BEGIN' ? 'lazy' : 'immediate');
    if (awaitsRollback && sql === 'ROLLBACK') return ((awaitsRollback = false), {});
    if (open === undefined) return outside.run(step);
    if (sql === 'COMMIT' || sql === 'ROLLBACK') {
      const answer = await open.end(sql === 'COMMIT');
      awaitsRollback = 'error' in answer;
      return answer;
    }
    const plan = plans.getOrInsertComputed(sql, () => new ParsedSql(sql));
    const answer = await collect(open.tx, plan, parameters);
    if ('error' in answer && (await open.tx.transactionStatus()) !== 'open') await open.end(false);
    return answer;
  };

  return {
    run,
    get inTransaction() {
      return open !== undefined || awaitsRollback;
    },
    close: () => db.close(),
  };
}

export function liveSubject(db: Client): Subject {
  const live = async ({ sql, parameters }: Step): Promise<Answer | undefined> => {
    const results = db.query(sql, withReals(parameters), { rows: 'array', integers: 'bigint' }).live();
    try {
      const { value } = await results.next();
      return { columns: [], rows: value!.map(row => row.map(storedValue)) };
    } catch (error) {
      return /a live query/.test((error as Error).message) ? undefined : failure(error);
    } finally {
      await results.return();
    }
  };
  return Object.assign(clientSubject(db), { live });
}

export function syncSubject(db: Database): Subject {
  const statements = new Map<string, ReturnType<Database['prepare']>>();
  const attempt = async (work: () => Answer): Promise<Answer> => {
    try {
      return work();
    } catch (error) {
      return failure(error);
    }
  };
  const run = ({ sql, parameters }: Step): Answer => {
    // Applications keep statements with parameters, and run the others once.
    const statement = statements.get(sql) ?? db.prepare(sql).safeIntegers();
    if (parameters.length > 0) statements.set(sql, statement);
    const values = parameters.map(value => (value instanceof Uint8Array ? Buffer.from(value) : value));
    if (!statement.reader) {
      const { changes, lastInsertRowid } = statement.run(...values);
      return counted(sql, changes, () => BigInt(lastInsertRowid));
    }
    const rows = (statement.raw().all(...values) as unknown[][]).map(row => row.map(storedValue));
    return { columns: statement.columns().map(({ name }) => name), rows };
  };
  return {
    run: step => attempt(() => run(step)),
    get inTransaction() {
      return db.inTransaction;
    },
    close: async () => db.close(),
  };
}

/** Reduces a result to what the API of the `sqlite3` package exposes. */
export function withObjects(answer: Answer): Answer {
  if (!('rows' in answer)) return answer;
  const { columns, rows } = answer;
  const number = (value: Value): Value => (typeof value === 'bigint' ? Number(value) : value);
  return objectsAnswer(rows.map(row => Object.fromEntries(row.map((value, i) => [columns[i]!, number(value)]))));
}

const objectsAnswer = (rows: readonly object[]): Answer => ({
  columns: Object.keys(rows[0] ?? {}),
  rows: rows.map(row => Object.values(row).map(storedValue)),
});

/** Alternates between `all` and `each`, and between prepared and one-off statements. */
export function sqlite3Subject(db: sqlite3.Database): Subject {
  let turn = 0;
  const run = ({ sql, parameters }: Step, resolve: (answer: Answer) => void): void => {
    // This API binds a whole number as an integer, but a Date as a real number.
    const values = parameters.map(value => (Number.isInteger(value) ? new Date(value as number) : value));
    const answer = (error: Error | null, result: () => Answer): void => {
      const { message = '', code = '' } = (error ?? {}) as Partial<sqlite3.Sqlite3Error>;
      resolve(error === null ? result() : { error: message.slice(code.length + 2), code });
    };
    const rows: object[] = [];
    const onRow = (error: Error | null, row: object): unknown => (error ? answer(error, () => ({})) : rows.push(row));
    function ran(this: sqlite3.RunResult, error: Error | null): void {
      answer(error, () => counted(sql, this.changes, () => BigInt(this.lastID)));
    }
    const isEven = turn++ % 2 === 0;
    if (scanSql(sql).statements[0]!.returnsRows && !/^PRAGMA.*=/.test(sql)) {
      if (isEven) db.each(sql, values, onRow, error => answer(error, () => objectsAnswer(rows)));
      else db.all<object>(sql, values, (error, all) => answer(error, () => objectsAnswer(all)));
    } else if (isEven) db.run(sql, values, ran);
    else
      db.prepare(sql, error => error && answer(error, () => ({})))
        .run(values, ran)
        .finalize();
  };
  return {
    hasPrimaryCodes: true,
    hasObjects: true,
    run: step => new Promise(resolve => run(step, resolve)),
    close: () => new Promise(resolve => db.close(resolve)),
  };
}

type HranaValue = { readonly type: string; readonly value?: string | number; readonly base64?: string };

interface HranaResult {
  readonly cols: readonly { readonly name: string }[];
  readonly rows: readonly HranaValue[][];
  readonly affected_row_count: number;
  readonly last_insert_rowid: string;
}

function toHrana(value: Value): HranaValue {
  if (value === null) return { type: 'null' };
  if (value instanceof Uint8Array) return { type: 'blob', base64: Buffer.from(value).toString('base64') };
  if (typeof value === 'bigint') return { type: 'integer', value: String(value) };
  return { type: typeof value === 'number' ? 'float' : 'text', value };
}

function fromHrana({ type, value, base64 }: HranaValue): Value {
  if (type === 'blob') return new Uint8Array(Buffer.from(base64!, 'base64'));
  return type === 'null' ? null : type === 'integer' ? BigInt(value!) : value!;
}

/** One Hrana stream. `url` is the database's URL. */
export function httpSubject(url: string): Subject {
  let baton: string | null = null;
  const send = async (
    request: object,
  ): Promise<{ response?: { result: HranaResult }; error?: Record<string, string> }> => {
    const answer = await fetch(`${url}/v3/pipeline`, {
      method: 'POST',
      body: JSON.stringify({ baton, requests: [request] }),
    });
    assert.equal(answer.status, 200);
    const body = (await answer.json()) as { baton: string | null; results: [Awaited<ReturnType<typeof send>>] };
    baton = body.baton;
    return body.results[0];
  };
  return {
    hasPrimaryCodes: true,
    async run({ sql, parameters }) {
      const { response, error } = await send({ type: 'execute', stmt: { sql, args: parameters.map(toHrana) } });
      if (error !== undefined) return { error: error['message']!.replace(/^SQLite error: /, ''), code: error['code']! };
      const { cols, rows, affected_row_count: changes, last_insert_rowid: id } = response!.result;
      if (cols.length === 0) return counted(sql, changes, () => BigInt(id));
      return { columns: cols.map(({ name }) => name), rows: rows.map(row => row.map(fromHrana)) };
    },
    close: () => send({ type: 'close' }),
  };
}
