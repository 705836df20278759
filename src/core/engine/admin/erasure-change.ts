/**
 * The leader's part of an erasure (design rules, "Erasure"). Two databases cannot commit together, so it has three steps:
 * freeze the name and revoke its grants, delete the database, and record the deletion's log index. The next leader
 * resumes after the first step.
 */

import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { Engine } from '../engine.ts';
import { cannotShrinkError } from '../failure.ts';
import { drainWrites, writeInNextTurn } from './freeze.ts';
import type { DoneCallback } from '../replicator.ts';
import { isSystemDatabase } from '../settings/permissions.ts';
import { createTablesSql } from '../settings/system-database.ts';
import { keyToBytes } from '../text/sql-text.ts';

const RESUME_INTERVAL_MS = 1000;

export class ErasureRequests {
  readonly #engine: Engine;
  readonly #appliedIndex: () => number;
  readonly #running = new Map<string, Promise<void>>();
  /** Records are written one at a time, so that each has a higher index than those that a member has already seen. */
  #lastRecord: Promise<void> = Promise.resolve();
  #nextResumeMs = 0;

  constructor(engine: Engine, appliedIndex: () => number) {
    this.#engine = engine;
    this.#appliedIndex = appliedIndex;
  }

  /**
   * Deletes a database, and resolves with the log index up to which the members erase it. Does nothing if the name was erased at
   * `notBefore` or later, so that a retry spares the name's next owner. Rejects with SqlError.
   */
  async erase(key: string, notBefore: number): Promise<number> {
    const { erasures } = this.#engine.permissions;
    if (isSystemDatabase(key)) throw new SqlError(SQLITE_ERROR, 'a database of the cluster itself cannot be erased');
    if (notBefore < 1 || notBefore > this.#appliedIndex())
      throw new SqlError(SQLITE_ERROR, `the log has no entry ${notBefore}`);
    while (erasures.undeletedKeys.has(key) || erasures.indexOf(key) < notBefore) await this.#run(key);
    const index = erasures.indexOf(key);
    if (index === Infinity) throw new SqlError(SQLITE_ERROR, 'the record of erasures cannot be read');
    return index;
  }

  /** Resumes interrupted erasures. Must be called regularly. */
  tick(): void {
    const { clock, isLeading, permissions } = this.#engine;
    const { undeletedKeys } = permissions.erasures;
    if (undeletedKeys.size === 0 || !isLeading || clock.monotonicMs() < this.#nextResumeMs) return;
    this.#nextResumeMs = clock.monotonicMs() + RESUME_INTERVAL_MS;
    // `Eraser` reports an erasure that stays unfinished, and a repeated request returns the error.
    for (const key of undeletedKeys) this.#run(key).catch(() => {});
  }

  #run(key: string): Promise<void> {
    return this.#running.getOrInsertComputed(key, () => this.#runSteps(key).finally(() => this.#running.delete(key)));
  }

  /** A loss of leadership fails the running step, so no step acts on what an earlier term has seen. */
  async #runSteps(key: string): Promise<void> {
    const engine = this.#engine;
    const { catalog, permissions } = engine;
    const name = quoteText(decodeUtf8(keyToBytes(key)));
    if (!permissions.erasures.undeletedKeys.has(key)) {
      if (catalog.exists(key) && !engine.mayShrink) throw cannotShrinkError();
      await this.#write(PERMISSIONS_DATABASE, beginningSql(name));
    }
    await promised(done => drainWrites(engine, key, done));
    if (!permissions.isFrozen(key) || !permissions.erasures.undeletedKeys.has(key)) {
      await this.#write(PERMISSIONS_DATABASE, `DELETE FROM erasing WHERE database = ${name}`);
      throw new SqlError(SQLITE_ERROR, 'the erasure was canceled, because the database was unfrozen');
    }
    if (catalog.exists(key)) await this.#write(key, 'PRAGMA delete_database');
    const recorded = this.#lastRecord.then(() =>
      this.#write(PERMISSIONS_DATABASE, completionSql(name, this.#appliedIndex())),
    );
    this.#lastRecord = recorded.catch(() => {});
    await recorded;
  }

  #write(key: string, sql: string): Promise<void> {
    return promised(done => writeInNextTurn(this.#engine, key, sql, done));
  }
}

/** Without the trigger, an erasure that `unfreeze` cancels would resume at the next owner's freeze. */
function beginningSql(name: string): string {
  return `${createTablesSql(PERMISSIONS_DATABASE, 'frozen', 'erasing', 'erased', 'grant_indexes', 'suspended')}
    CREATE TRIGGER IF NOT EXISTS cancel_erasure AFTER DELETE ON frozen
      BEGIN DELETE FROM erasing WHERE database = old.database; END;
    INSERT OR IGNORE INTO erasing VALUES (${name}, ${name} IN frozen);
    REPLACE INTO frozen VALUES (${name});
    DELETE FROM suspended WHERE database = ${name};
    DELETE FROM grant_indexes WHERE database = ${name};
    DELETE FROM grants WHERE database = ${name}`;
}

function completionSql(name: string, index: number): string {
  return `REPLACE INTO erased VALUES (${name}, ${index});
    DELETE FROM frozen WHERE database IN (SELECT database FROM erasing WHERE database = ${name} AND NOT was_frozen);
    DELETE FROM erasing WHERE database = ${name}`;
}

function promised(start: (done: DoneCallback) => void): Promise<void> {
  return new Promise((resolve, reject) => start(error => (error === undefined ? resolve() : reject(error))));
}
