/** Runs SQL in a process that uses the synchronous driver (`application.ts`). */

import path from 'node:path';
import { createInterface } from 'node:readline';
import type { ClusterOptions } from '../../../src/drivers/sync/replicated/options.ts';
import { Child } from '../child.ts';
import { ROOT } from '../paths.ts';
import type { Scope } from '../temporary.ts';
import { within } from '../wait.ts';

export interface SyncSetup {
  /** The compiled package whose driver the application loads. */
  readonly folder: string;
  readonly options: ClusterOptions;
  /** A worker thread also accepts commands, on file descriptor 3. */
  readonly hasWorker?: boolean;
}

export type SyncStatement = readonly [sql: string, ...values: (string | number)[]];

export interface SyncOrder {
  /** Default: `app.db`. */
  readonly database?: string;
  readonly statements: readonly SyncStatement[];
  readonly isTransaction?: boolean;
  /** A transaction pauses this long after its first statement. */
  readonly pauseMs?: number;
  /** The only statement is a script for `exec`. */
  readonly isScript?: boolean;
  /** Default: the driver's. */
  readonly reads?: 'leader' | 'local';
}

export interface SyncAnswer {
  /** For each statement its rows as arrays, or what `run` returned. */
  readonly results?: readonly unknown[];
  readonly error?: { readonly code: string; readonly message: string; readonly committed: unknown };
}

export const APPLICATION: string = path.join(ROOT, 'dist/test/support/sync/application.js');

export class SyncClient {
  readonly child: Child;
  readonly #answers: AsyncIterator<string>;

  constructor(scope: Scope, options: ClusterOptions, folder: string = ROOT) {
    this.child = new Child(scope, process.execPath, [APPLICATION, JSON.stringify({ folder, options })]);
    this.#answers = createInterface({ input: this.child.process.stdout })[Symbol.asyncIterator]();
  }

  /** Runs one statement outside of a transaction. Rejects with an error that has the driver's `code` and `committed`. */
  async run(...statement: SyncStatement): Promise<unknown> {
    return (await this.order({ statements: [statement] }))[0];
  }

  transaction(...statements: SyncStatement[]): Promise<readonly unknown[]> {
    return this.order({ statements, isTransaction: true });
  }

  async order(order: SyncOrder): Promise<readonly unknown[]> {
    this.child.process.stdin.write(`${JSON.stringify(order)}\n`);
    const line = await within(this.#answers.next(), `an answer to ${order.statements[0]![0]}`);
    if (line.done === true) throw new Error(`the application has ended: ${this.child.stderr}`);
    const { results, error } = JSON.parse(line.value) as SyncAnswer;
    if (error !== undefined) throw Object.assign(new Error(error.message), error);
    return results!;
  }
}
