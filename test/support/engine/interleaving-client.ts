/** The client and request state of `interleaving.ts`, and the comparison of responses. */

import assert from 'node:assert/strict';
import type { Session } from '../../../src/core/engine/index.ts';
import type { ClientCounters, SqlConnection, SqlStatement } from '../../../src/core/sqlite/index.ts';
import { utf8, type Row } from '../../../src/core/sqlite/sqlite.test.helpers.ts';
import type { Plain } from '../client/connection.ts';
import type { EngineClient, Outcome } from './engine-world.ts';

/** A request: the statements of a script, or a single query. */
export interface Operation {
  readonly isQuery: boolean;
  readonly statements: readonly string[];
  /** The next statement to run on the reference. */
  position: number;
  /** Compiled, waiting for the lock. */
  waiting: SqlStatement | undefined;
  /** The oldest reference version that a read may see. */
  from: number;
  /** The newest version that the response depends on. */
  mark: number;
  /** The first version that it has made, 0 if none. */
  own: number;
  outcome: Outcome | undefined;
  /** The version on which a client had been told that it holds the write lock, when this request was sent. */
  readonly locked: number;
  /** A read outside a transaction, which is checked when its response arrives. */
  isFree: boolean;
  /** It did not compile. */
  isUnknown: boolean;
}

/** What goes over the wire. */
export interface Sent {
  readonly text: string;
  readonly values: readonly number[];
  /** The id of a prepared statement. */
  readonly id?: number;
}

interface Prepared {
  readonly id: number;
  readonly isQuery: boolean;
}

export class Client {
  readonly number: number;
  real: EngineClient;
  /** Its session in the engine. */
  session: Session;
  /** Its connection on the reference. */
  plain: SqlConnection;
  operation: Operation | undefined = undefined;
  aborted = false;
  /** Its connection has state that a new one would not have. */
  sticky = false;
  counters: ClientCounters;
  /**
   * The statements of its latest transaction, with its counters and the committed version when that began. `earlyRowid` is the
   * id of its latest INSERT that got an early response.
   */
  transaction:
    | {
        readonly statements: string[];
        readonly counters: ClientCounters;
        readonly from: number;
        earlyRowid?: ClientCounters['lastInsertId'];
      }
    | undefined;
  /** Keyed by SQL. */
  prepared: Map<string, Prepared> = new Map();

  constructor(number: number, real: EngineClient, session: Session, plain: SqlConnection) {
    this.number = number;
    this.real = real;
    this.session = session;
    this.plain = plain;
    this.counters = countersOf(plain);
  }
}

/** Returns the SQL with its parameters replaced by their values. */
export function withValues(text: string, values: readonly number[]): string {
  let position = 0;
  return text.replaceAll('?', () => String(values[position++]));
}

/** Whether this is a read that does not depend on connection state, so that any version may be the correct one. */
export function isFree(sql: string): boolean {
  return /^(?:SELECT|PRAGMA|WITH)/.test(sql);
}

export function compile(connection: SqlConnection, sql: string): SqlStatement {
  const { statement } = connection.prepare(utf8(sql));
  assert.ok(statement !== undefined, sql);
  return statement;
}

export function toPlain(rows: readonly Row[]): Plain[][] {
  return rows.map(row => [...row]);
}

export function sorted(rows: readonly Plain[][]): string[] {
  return rows.map(row => row.map(describeValue).join('|')).sort();
}

function describeValue(value: Plain): string {
  return value instanceof Uint8Array ? `x${Buffer.from(value).toString('hex')}` : `${typeof value} ${String(value)}`;
}

export function describe(outcome: Outcome): string {
  switch (outcome.kind) {
    case 'failure':
      // The cause of an abort is not compared.
      return outcome.code === 516 ? '516' : `failure ${outcome.code} ${outcome.message}`;
    case 'result':
      return `result ${outcome.lastInsertId} ${outcome.changes}`;
    case 'rows':
      return `rows ${outcome.rows.map(row => row.map(describeValue).join('|')).join(' / ')}`;
    case 'other':
      return outcome.name;
  }
}

export function countersOf({ lastInsertId, changes, totalChanges }: SqlConnection): ClientCounters {
  return { lastInsertId, changes, totalChanges };
}

/** Whether the client is in a transaction that has not read anything. */
export function isUnfixed({ plain }: Client): boolean {
  return !plain.autocommit && plain.file.pin === undefined;
}
