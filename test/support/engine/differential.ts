/**
 * Runs the same random statements on our node, over the wire protocol, and in Debian's `sqlite3` program. Rows, errors,
 * changes(), last_insert_rowid() and the final databases must match. The SQLite versions differ (3.55.0 in the node, 3.40.1 in
 * Debian), so `KNOWN` lists the legitimate differences with their reasons.
 */

import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import type { WireValue } from '../../../src/protocol/wire/index.ts';
import { run } from '../child.ts';
import { SqlGenerator, type Statement } from './sql-generator.ts';
import { dumpOf, runSqlite3, type Outcome } from './sqlite3.ts';
import type { Scope } from '../temporary.ts';
import { Failure, Connection } from '../client/connection.ts';

type Value = WireValue['value'];

export interface Difference {
  readonly seed: number;
  readonly position: number;
  readonly statement: string;
  readonly ours: string;
  readonly theirs: string;
}

export interface Batch {
  readonly statements: number;
  readonly failed: number;
  readonly rows: number;
  readonly difference: Difference | undefined;
  readonly excused: readonly string[];
}

/** A difference between two correct results. */
interface Known {
  readonly why: string;
  readonly applies: (statement: string, ours: string, theirs: string, inTransaction: boolean) => boolean;
}

const KNOWN: readonly Known[] = [
  {
    why: 'since 3.43 sums of reals are compensated: the last digits differ',
    applies: (statement, ours, theirs) =>
      ours !== theirs && /\b(avg|sum|total)\(/.test(statement) && sameButForRounding(ours, theirs),
  },
  {
    // The difference shows only in a later read or in the final comparison.
    why: 'inside a transaction, SQLite keeps the rows before the one that a STRICT table refuses',
    applies: (_, ours, theirs, inTransaction) =>
      inTransaction && ours === theirs && ours.startsWith('error: cannot store '),
  },
  {
    why: 'since 3.45 a BLOB is refused as a JSON value also where its path is not in the document',
    applies: (statement, ours, theirs) =>
      /\bjson_(insert|replace|set)\(/.test(statement) &&
      ours.startsWith('error: JSON cannot hold BLOB values') &&
      !theirs.startsWith('error: '),
  },
];

const REAL = /\breal -?[\d.]+(?:e[+-]?\d+)?/g;

/** Whether two outputs are equal except for the last digits of reals. */
function sameButForRounding(one: string, other: string): boolean {
  if (one.replaceAll(REAL, 'real') !== other.replaceAll(REAL, 'real')) return false;
  const realsOf = (text: string): number[] => (text.match(REAL) ?? []).map(real => Number(real.slice('real '.length)));
  const others = realsOf(other);
  return realsOf(one).every((real, index) => Math.abs(real - others[index]!) <= Math.abs(real) * 1e-12);
}

const STATEMENTS = 120;
/** One in this many statements is sent with PREPARE and EXEC or QUERY. */
const PREPARED_EVERY = 3;

/** Runs the batch of a seed on both sides. `folder` is for files. */
export async function runBatch(scope: Scope, address: string, folder: string, seed: number): Promise<Batch> {
  const generator = new SqlGenerator(seed);
  const statements = Array.from({ length: STATEMENTS }, () => generator.next());
  const database = `random-${seed}.db`;
  const reference = runSqlite3(scope, [...statements.map(({ literal }) => literal), 'ROLLBACK']);
  reference.catch(() => {});
  const client = await Connection.open(address, database);
  const excused: string[] = [];
  const done = (difference: Difference | undefined): Batch => {
    client.close();
    return { statements: statements.length, failed, rows, difference, excused };
  };
  let failed = 0;
  let rows = 0;
  const ours: string[] = [];
  for (const [position, statement] of statements.entries()) {
    const outcome = await runOurs(client, statement, position % PREPARED_EVERY === 0);
    if (outcome.error === undefined) rows += outcome.rows.length;
    else failed++;
    ours.push(print(outcome, statement));
  }
  await client.exec('ROLLBACK').catch(() => {});
  const { outcomes, dump } = await reference;
  let inTransaction = false;
  for (const [position, statement] of statements.entries()) {
    const theirs = print(outcomes[position]!, statement);
    const known = KNOWN.find(({ applies }) => applies(statement.literal, ours[position]!, theirs, inTransaction));
    if (/^(?:BEGIN|SAVEPOINT)/.test(statement.literal)) inTransaction = true;
    else if (/^(?:COMMIT|ROLLBACK$)/.test(statement.literal) && !theirs.startsWith('error')) inTransaction = false;
    if (known === undefined && ours[position] === theirs) continue;
    if (known === undefined) {
      return done({ seed, position, statement: statement.literal, ours: ours[position]!, theirs });
    }
    excused.push(known.why);
    // The databases may diverge from here.
    return done(undefined);
  }
  const ownDump = await dumpOurs(scope, client, database, path.join(folder, database));
  const end = { seed, position: statements.length, statement: '.dump', ours: ownDump, theirs: dump };
  return done(ownDump === dump ? undefined : end);
}

async function runOurs(client: Connection, statement: Statement, prepare: boolean): Promise<Outcome> {
  const { sql, parameters, isQuery } = statement;
  try {
    if (!isQuery) {
      const result = prepare
        ? await client.execPrepared((await client.prepare(sql)).statement, ...parameters)
        : await client.exec(sql, ...parameters);
      const counters = [BigInt(result.changes), BigInt(result.lastInsertId)];
      return { error: undefined, columns: [], rows: [], counters };
    }
    const { columns, rows } = prepare
      ? await client.queryPrepared((await client.prepare(sql)).statement, ...parameters)
      : await client.queryTyped(sql, ...parameters);
    const counters = (await client.values('SELECT changes(), last_insert_rowid()'))[0];
    return { error: undefined, columns, rows: rows.map(row => row.map(({ value }) => value)), counters };
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    const counters = (await client.values('SELECT changes(), last_insert_rowid()'))[0];
    return { error: error.message, counters };
  }
}

/** Formats an outcome for comparison. */
function print(outcome: Outcome, { isQuery, isOrdered, sql }: Statement): string {
  const counters = `changes, last id: ${outcome.counters?.map(printValue).join(', ')}`;
  if (outcome.error !== undefined) return `error: ${outcome.error}\n${counters}`;
  if (!isQuery) return counters;
  let rows = outcome.rows.map(row => row.map(printValue).join(' | '));
  // 3.40 returns the input value and 3.54 the stored value, so in 3.40 an integer in a REAL column is returned as an integer.
  if (sql.includes(' RETURNING ')) rows = rows.map(row => row.replaceAll(/\breal (-?\d+)(?= \||$)/g, '$1'));
  if (!isOrdered) rows.sort();
  // The program prints column names only if there are rows.
  return [...(rows.length === 0 ? [] : [outcome.columns.join(' | ')]), ...rows, counters].join('\n');
}

function printValue(value: Value): string {
  if (value === null) return 'NULL';
  switch (typeof value) {
    case 'bigint':
      return String(value);
    case 'number':
      // Stock SQLite prints zero without a sign.
      return `real ${value === 0 ? 0 : value}`;
    case 'string':
      return JSON.stringify(value);
    case 'boolean':
      return String(value);
    case 'object':
      return `x'${Buffer.from(value).toString('hex')}'`;
  }
}

/** Fetches the database with DUMP, and converts it to text with the same program. */
async function dumpOurs(scope: Scope, client: Connection, database: string, file: string): Promise<string> {
  const answer = await client.call({ kind: 'dump', name: encodeUtf8(database) });
  if (answer.kind !== 'files') throw new Error(`${answer.kind} in answer to DUMP`);
  const bytes = answer.files[0]!.content.slice();
  // Turn off WAL mode, so that the program needs no other files.
  bytes[18] = 1;
  bytes[19] = 1;
  writeFileSync(file, bytes);
  const { stdout } = await run(scope, 'sqlite3', ['-batch', '-init', '/dev/null', file, '.dump']);
  return dumpOf(stdout);
}
