/** Remembers the rows that each version has changed, while a transaction that may reserve rowids reads an older one. */

import type { PageStore } from '../../pages/index.ts';
import { ChangedRows, MAX_CHANGED_ROWS } from '../../sqlite/index.ts';

const MAX_VERSIONS = 1000;

export class RecentWrites {
  readonly #database: { readonly store: PageStore };
  /** The committed version at the BEGIN of each open transaction, oldest first. */
  readonly #transactions = new Map<object, number>();
  /** Oldest first. The last may belong to the lock's owner, and not be published yet. */
  readonly #versions: { readonly version: number; readonly rows: ChangedRows }[] = [];
  /** `#versions` has all writes after this version. */
  #completeAfter = 0;
  /** The newest version that was either recorded or skipped. */
  #knownVersion = 0;

  constructor(database: { readonly store: PageStore }) {
    this.#database = database;
  }

  /** Whether an open transaction needs to know the rows that others change. */
  get isRecording(): boolean {
    return this.#transactions.size > 0;
  }

  transactionBegan(transaction: object): void {
    this.#transactions.set(transaction, this.#database.store.committed);
  }

  transactionEnded(transaction: object): void {
    if (this.#transactions.delete(transaction)) this.#trim();
  }

  /** Returns the set to which the lock's owner must add the rows that it changes, or undefined if no transaction needs them. */
  ofLockOwner(): ChangedRows | undefined {
    const version = this.#database.store.newest + 1;
    if (!this.isRecording) {
      this.#forgetUpTo(version);
      return undefined;
    }
    if (this.#versions.at(-1)?.version !== version) {
      this.#trim();
      this.#versions.push({ version, rows: new ChangedRows() });
    }
    return this.#versions.at(-1)!.rows;
  }

  /** Declares that all writes between `base` and the newest version were recorded. Any other version may have changed any row. */
  versionRecorded(base: number): void {
    if (base !== this.#knownVersion) this.#forgetUpTo(base);
    this.#knownVersion = this.#database.store.newest;
  }

  /** Returns false only if certainly none of `rows` was written after the version `snapshot`. */
  mayHaveChanged(rows: ChangedRows, snapshot: number): boolean {
    this.versionRecorded(this.#database.store.newest);
    if (snapshot < this.#completeAfter) return true;
    return this.#versions.some(written => written.version > snapshot && rows.mayOverwrite(written.rows));
  }

  /** Drops the versions that every transaction sees, and the oldest ones beyond the limits. */
  #trim(): void {
    const versions = this.#versions;
    const [oldestSnapshot = this.#database.store.committed] = this.#transactions.values();
    let size = versions.reduce((sum, { rows }) => sum + rows.size, 0);
    while (versions.length > 0) {
      const { version, rows } = versions[0]!;
      if (version > oldestSnapshot && size <= MAX_CHANGED_ROWS && versions.length < MAX_VERSIONS) return;
      versions.shift();
      size -= rows.size;
      this.#forgetUpTo(version);
    }
  }

  #forgetUpTo(version: number): void {
    this.#completeAfter = Math.max(this.#completeAfter, version);
  }
}
