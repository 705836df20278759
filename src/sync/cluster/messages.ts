/** The messages between a program and the thread of its node. The program waits for each answer. */

import type { MessagePort } from 'node:worker_threads';
import type { ShippedPages, OwnTransaction } from '../../client/internal.ts';
import type { HeldVersion } from '../../local/index.ts';
import type { Changes, SqlValue } from '../connection.ts';
import type { Expiry } from '../lock-signal.ts';
import type { ThreadNodeOptions } from './options.ts';

/** Positions in shared memory. */
export const ANSWERS = 0;
/** Grows while the thread lives. */
export const PULSE = 1;
/** 1: the thread has ended. */
export const ENDED = 2;
/** Grows when a statement of a transaction begins or ends in the program's thread. Odd: one is running. */
export const WORK = 3;
/** The id of the database whose statement that was. */
export const WORKER = 4;

export interface Start {
  readonly kind: 'start';
  readonly options: ThreadNodeOptions;
  readonly answers: MessagePort;
  readonly signs: Int32Array;
}

export interface Opening {
  readonly database: string;
  /** How long a statement waits for a lock. For a leader, it waits 5 s at least. */
  readonly timeoutMs: number;
  readonly isReadOnly: boolean;
}

export interface Begun extends HeldVersion {
  readonly counters: OwnTransaction['counters'];
}

/** A table, index, trigger or view. */
export interface SchemaObject {
  readonly sql: string;
  readonly isTemporary: boolean;
}

export interface Found {
  readonly names: readonly string[];
  readonly rows: SqlValue[][];
}

export interface Batch {
  readonly rows: SqlValue[][];
  readonly isLast: boolean;
}

/** What a program can ask for, and the answers. `id`: of the opened database. */
export interface Calls {
  start(): void;
  open(opening: Opening): number;
  schema(id: number): SchemaObject[];
  run(id: number, sql: string, values: readonly SqlValue[]): Changes;
  rows(id: number, sql: string, values: readonly SqlValue[], limit: number): Found;
  /** Begins to read rows in batches. Several results can be open. */
  iterate(id: number, sql: string, values: readonly SqlValue[]): Batch & { readonly cursor: number };
  more(id: number, cursor: number): Batch;
  stop(id: number, cursor: number): void;
  script(id: number, sql: string): void;
  /** Gets a copy of the database, so that functions of the program can be used in it. */
  copy(id: number): void;
  /** From now on statements wait for locks so long. */
  wait(id: number, timeoutMs: number): void;
  /**
   * Gets the write lock for a transaction, and lets the program run it. Undefined: it is open at the leader, which must run
   * its statements.
   */
  begin(id: number): Begun | undefined;
  /** Ends a transaction that the program has run. */
  commit(id: number, brought: ShippedPages): void;
  rollBack(id: number, counters: Omit<ShippedPages, 'size' | 'pages'>): void;
  /** Keeps other writers out until `resume`, and waits until the node here has all that was written. */
  hold(id: number): void;
  resume(id: number): void;
  /** Waits until no other instance of the program has the lock. */
  lock(id: number, name: string, expiry: Expiry): void;
  unlock(id: number, name: string): void;
  /** Returns the file of a database, without what an open transaction has changed. */
  file(id: number, database: string): Uint8Array;
  close(id: number): void;
  /** Stops the node: it hands over its lead first. */
  end(): void;
}

export interface Request {
  readonly kind: 'call';
  readonly method: keyof Calls;
  readonly values: readonly unknown[];
}

/** The program wants to read a database by itself. Has no answer. */
export interface Share {
  readonly kind: 'share';
  readonly database: string;
  readonly port: MessagePort;
}

/** The program has returned to its event loop for the first time. Has no answer. */
export interface Started {
  readonly kind: 'started';
}

/** The error of a call. */
export interface Failed {
  readonly message: string;
  readonly code: string;
  readonly sqliteCode: number | undefined;
  readonly committed: boolean | 'unknown' | undefined;
  readonly isWithoutLeader: boolean;
}

/** Something that the program prints while it waits. */
export interface Notice {
  readonly notice: string;
}

export interface Answer {
  readonly value: unknown;
  readonly failed: Failed | undefined;
  /** Whether the database of the call is in a transaction. */
  readonly inTransaction: boolean;
  /** The node here may lack something that the program has written, so the leader must run its reads. */
  readonly isBehind: boolean;
  /** The leader runs C dqlite or a version before 0.3.0, so statements cannot run on the application's replica. */
  readonly isLeaderOld: boolean;
}
