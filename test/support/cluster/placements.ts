/** Shows where the default transactions of an embedded node's clients have run (design rules, "Lock grants"). */

import type { Client } from '../../../src/client/index.ts';
import { grantReceiverOf, type Node } from '../../../src/node/node.ts';
import type { TransactionPlacement } from '../../../src/protocol/wire/index.ts';
import { until } from '../wait.ts';

/** A busy machine can cause these at any time, because the time limits of the application's thread count elapsed time. */
const CAUSED_BY_LOAD: ReadonlySet<TransactionPlacement | undefined> = new Set([
  'moved slow',
  'declined loading',
  'declined lagging',
  'declined schema',
  'declined slow-disk',
] as const);

export class Placements {
  readonly all: TransactionPlacement[] = [];

  constructor(node: Node) {
    const receiver = grantReceiverOf(node);
    const count = receiver.count.bind(receiver);
    receiver.count = (database, placement) => {
      this.all.push(placement);
      count(database, placement);
    };
  }

  /** Runs transactions until one has run in this thread. The database must not be empty. */
  async warmUp(db: Client): Promise<void> {
    await this.expect('local', () => db.transaction(tx => tx.query('SELECT 1')));
  }

  /** Repeats `work` until its last transaction has this placement, and returns that result. Only load may cause another one. */
  async expect<T>(expected: TransactionPlacement, work: () => Promise<T>): Promise<T> {
    let result!: T;
    await until(async () => {
      const start = this.all.length;
      result = await work();
      const placement = this.all.slice(start).at(-1);
      if (placement === expected || CAUSED_BY_LOAD.has(placement)) return placement === expected;
      throw new Error(`expected the placement "${expected}", but got "${placement}"`);
    }, `a transaction with the placement "${expected}"`).catch((cause: Error) => {
      throw new Error(`${cause.message} (the latest placements: ${this.all.slice(-5).join(', ')})`, { cause });
    });
    return result;
  }
}
