/** Emulates `sqlite3.Backup`. The first `step` with a nonzero page count copies the whole database. */

import { EventEmitter } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { messageOf } from '../../../base/lib/errors.ts';
import { SQLITE_BUSY, SQLITE_CANTOPEN, SQLITE_LOCKED, SQLITE_MISUSE } from '../../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import { assertCompleteBackup, checkNoPendingJournal, sqliteFailure } from '../connection.ts';
import { CallbackReply, type Callback } from './callbacks.ts';
import type { AsyncConnection } from './connection.ts';
import { INTERNALS, type SchedulerOwner } from './scheduler.ts';

export class Backup extends EventEmitter {
  completed = false;
  failed = false;
  /** `remaining` and `pageCount` count pages. Both are -1 before the first step. */
  remaining = -1;
  pageCount = -1;
  /** Has no effect, because writers never block a backup. */
  retryErrors: number[] = [SQLITE_BUSY, SQLITE_LOCKED];
  readonly #database: SchedulerOwner;
  readonly #file: string;
  #runningCount = 0;
  #isFinished = false;

  constructor(database: SchedulerOwner, file: string, ...rest: [string?, string?, boolean?, Callback?]) {
    super();
    const [target = 'main', source = 'main', isToFile = true, callback] = rest;
    if (typeof file !== 'string') throw new TypeError('Filename expected');
    this.#database = database;
    this.#file = file;
    this.#enqueue(callback, async () => {
      if (isToFile && target === 'main' && source === 'main') return [null];
      this.#isFinished = true;
      const message = 'a backup can only copy the main database to a file. To restore one, run "dqlite-node import"';
      throw sqliteFailure(SQLITE_MISUSE, message);
    });
  }

  get idle(): boolean {
    return this.#runningCount === 0;
  }

  #enqueue(callback: unknown, work: (connection: AsyncConnection) => Promise<unknown[]>): this {
    const reply = new CallbackReply(this, callback, () => `Backup(${this.#file})`);
    const { scheduler } = this.#database[INTERNALS];
    const fail = (error: unknown): void => {
      this.#runningCount--;
      this.failed = !this.completed;
      reply.fail(error);
    };
    const succeed = (values: unknown[]): void => {
      this.#runningCount--;
      reply.call(...values);
    };
    this.#runningCount++;
    scheduler.submit({
      isExclusive: true,
      start: connection => scheduler.track(work(connection).then(succeed, fail)),
      reject: fail,
    });
    return this;
  }

  step(pages: number, callback?: (error: Error | null, isDone?: boolean) => void): this {
    return this.#enqueue(callback, async connection => {
      if (this.#isFinished) throw sqliteFailure(SQLITE_MISUSE, 'Backup is already finished');
      if (pages === 0 || this.completed) return [null, this.completed];
      const bytes = await connection.serialize();
      assertCompleteBackup(bytes, this.#file);
      checkNoPendingJournal(this.#file);
      await writeFile(this.#file, bytes).catch((error: unknown) => {
        throw sqliteFailure(SQLITE_CANTOPEN, `unable to open database file: ${messageOf(error)}`);
      });
      Object.assign(this, { completed: true, remaining: 0, pageCount: bytes.length / PAGE_SIZE });
      return [null, true];
    });
  }

  finish(callback?: () => void): this {
    return this.#enqueue(callback, async () => {
      this.#isFinished = true;
      this.failed = !this.completed;
      return [];
    });
  }
}
