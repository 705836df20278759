/** The parts of a client that locks, notifications and idempotent transactions use. */

import type { CallOptions } from '../types.ts';

type Value = string | number | bigint | null;

export interface StatementExecutor {
  exec(sql: string, parameters?: readonly Value[], options?: CallOptions): Promise<{ readonly rowsAffected: number }>;
  query(
    sql: string,
    parameters: readonly Value[],
    options: CallOptions & { readonly rows: 'array' },
  ): PromiseLike<readonly (readonly unknown[])[]>;
}

export interface OnceTransaction extends StatementExecutor {
  copyRowids<T>(copy: () => T): T;
}

export interface OnceDatabase<Transaction extends StatementExecutor> extends StatementExecutor {
  transaction<T>(
    work: (transaction: Transaction) => Promise<T>,
    options?: CallOptions & { readonly retries?: number | undefined },
  ): Promise<T>;
}
