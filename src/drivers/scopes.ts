/**
 * Adapts the explicit begin, commit and rollback calls of ORMs to the client's callback transactions. The callback
 * waits until the ORM ends the transaction. Savepoints work the same way.
 */

import { DqliteError, type Transaction } from '../client/index.ts';

/** A transaction or a savepoint that is open. */
interface Scope {
  /** The savepoint name, or an empty string for the transaction itself. */
  readonly name: string;
  readonly transaction: Transaction;
  readonly commit: () => Promise<void>;
  readonly rollBack: () => Promise<void>;
}

/** Tracks one open transaction and its savepoints. */
export class TransactionScopes {
  /** Outermost first. */
  #openScopes: Scope[] = [];

  /** The innermost transaction or savepoint, or undefined if none is open. */
  get current(): Transaction | undefined {
    return this.#openScopes.at(-1)?.transaction;
  }

  /** Registers a transaction that was started with an explicit BEGIN. */
  adoptTransaction(transaction: Transaction, commit: () => Promise<void>, rollBack: () => Promise<void>): void {
    this.#openScopes.push({ name: '', transaction, commit, rollBack });
  }

  /** Uses a transaction that its owner commits or rolls back. Without one, the ORM's transaction is empty. */
  borrowTransaction(transaction: Transaction | undefined): void {
    const leaveOpen = async (): Promise<void> => {};
    if (transaction !== undefined) this.adoptTransaction(transaction, leaveOpen, leaveOpen);
  }

  savepoint(name: string): Promise<void> {
    const transaction = this.current!;
    return this.begin(work => transaction.transaction(work), name);
  }

  /** Opens a transaction, or the savepoint `name`. `run` must pass `work` to the client's `transaction` method. */
  async begin(run: (work: (transaction: Transaction) => Promise<void>) => Promise<void>, name = ''): Promise<void> {
    const scope = await new Promise<Scope>((begun, reject) => {
      const finished = run(
        transaction =>
          new Promise((end, fail) => {
            const commit = (): Promise<void> => {
              end();
              return finished;
            };
            const rollBack = (): Promise<void> => {
              fail(new Error('rolled back by the application', { cause: transaction.abortCause }));
              return finished.catch(() => {});
            };
            begun({ name, transaction, commit, rollBack });
          }),
      );
      finished.catch(reject);
    });
    this.#openScopes.push(scope);
  }

  commit(): Promise<void> {
    return this.#endScopesThrough('', scope => scope.commit());
  }

  rollBack(): Promise<void> {
    return this.#endScopesThrough('', scope => scope.rollBack());
  }

  releaseSavepoint(name: string): Promise<void> {
    return this.#endScopesThrough(name, scope => scope.commit());
  }

  /** Rolls back to a savepoint. As in SQL, the savepoint stays open. */
  async rollBackTo(name: string): Promise<void> {
    await this.#endScopesThrough(name, scope => scope.rollBack());
    await this.savepoint(name);
  }

  /** Ends the innermost scopes, up to the one with this name. */
  async #endScopesThrough(name: string, end: (scope: Scope) => Promise<void>): Promise<void> {
    if (name !== '' && !this.#openScopes.some(scope => scope.name === name))
      throw new Error(`no such savepoint: ${name}`);
    for (let scope = this.#openScopes.pop(); scope !== undefined; scope = this.#openScopes.pop()) {
      await end(scope);
      if (scope.name === name) return;
    }
  }
}

/** The `transactionMode` option of the Kysely and Prisma drivers. */
export type TransactionMode = 'immediate' | 'lazy' | 'concurrent';

/** Validates the `transactionMode` option, which defaults to `immediate`. Throws DqliteError USAGE. */
export function transactionModeOf(mode: unknown = 'immediate'): TransactionMode {
  if (mode === 'immediate' || mode === 'lazy' || mode === 'concurrent') return mode;
  throw new DqliteError('USAGE', `transactionMode must be "immediate", "lazy" or "concurrent", not ${String(mode)}`);
}
