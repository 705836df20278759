/** Calls `once` with new and reused keys. Its function sometimes takes long or throws. */

import type { Transaction } from '../../../src/client/index.ts';
import { DqliteError, messageOf } from '../../../src/base/lib/errors.ts';
import type { Instance, Stage } from './instance.ts';
import { ADD_EFFECT, type OnceHistory } from './once-history.ts';

class ApplicationError extends Error {}

/** To be called at the end of the function of `once`. The only statement between that and the COMMIT stores the result. */
export function beforeCommit(transaction: Transaction, action: () => void): void {
  const exec = transaction.exec.bind(transaction);
  transaction.exec = (...args) => exec(...args).finally(action);
}

export async function callOnce(stage: Stage, instance: Instance, history: OnceHistory): Promise<void> {
  const { random } = stage;
  while (!stage.isOver) {
    const call = history.begin(history.key(random));
    let runs = 0;
    const work = async (transaction: Transaction): Promise<unknown> => {
      const isRetry = runs++ > 0;
      if (isRetry) stage.count('once: runs again');
      const [row] = await transaction.query(ADD_EFFECT, [call.key, call.author]);
      if (random.chance(isRetry ? 0.4 : 0.05)) await instance.sleep(random.float() * 1000);
      if (random.chance(isRetry ? 0.3 : 0.03)) throw new ApplicationError('sold out');
      beforeCommit(transaction, () => stage.committing(instance));
      return row!['value'];
    };
    const limitMs = random.float() * random.pick([10, 1000]);
    const limit = random.pick(['none', 'none', 'none', 'timeout', 'signal'] as const);
    const options =
      limit === 'none' ? {} : limit === 'timeout' ? { timeoutMs: limitMs } : { signal: instance.timeout(limitMs) };
    try {
      call.outcome = { kind: 'result', value: await instance.db.once(call.key, work, options), mustBeAuthor: false };
    } catch (error) {
      if (!(error instanceof DqliteError || error instanceof ApplicationError)) throw error;
      const isUnknown = error instanceof DqliteError && error.committed === 'unknown';
      if (!isUnknown) call.outcome = { kind: 'failed', reason: messageOf(error) };
    }
    stage.count(`once: ${call.outcome.kind}`);
    await instance.sleep(random.float() * 1000);
  }
}
