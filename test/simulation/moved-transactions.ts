/** Counts what happens to transactions on write runners, and makes them move at a random statement. */

import { notLeader } from '../../src/core/engine/failure.ts';
import { Engine } from '../../src/core/engine/index.ts';
import { HostedTransaction } from '../../src/core/engine/runners/hosted-transaction.ts';
import { decodeBatch } from '../../src/core/engine/runners/record-codec.ts';
import { LongTransaction } from '../../src/core/engine/session/long-transaction.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';

export const REPLAYED = 'statements replayed on a runner';
export const COMMITTED = 'moved transactions committed';
export const DEPOSED = 'moved transactions lost with leadership';

/**
 * Simulated statements take no time, so only a `maxFastWriteMs` of 0 moves them. With `random`, that applies to every
 * second statement. Returns a function that stops watching.
 */
export function watchMovedTransactions(count: (what: string) => void, random: SeededRandom | undefined): () => void {
  const { create } = Engine;
  const { step } = HostedTransaction.prototype;
  const { close } = LongTransaction.prototype;
  Engine.create = async (...list) => {
    const engine = await create.apply(Engine, list);
    if (random !== undefined) {
      Object.defineProperty(engine.options, 'maxFastWriteMs', { get: () => (random.chance(0.5) ? 0 : 20) });
    }
    return engine;
  };
  HostedTransaction.prototype.step = function (action, maxMs) {
    const result = step.call(this, action, maxMs);
    if (action.kind === 'replay' && decodeBatch(action.batch, undefined).length > 0) count(REPLAYED);
    if (result.changed !== undefined) count(COMMITTED);
    return result;
  };
  LongTransaction.prototype.close = function (cause) {
    if (cause === notLeader().message) count(DEPOSED);
    close.call(this, cause);
  };
  return () => {
    Engine.create = create;
    HostedTransaction.prototype.step = step;
    LongTransaction.prototype.close = close;
  };
}
