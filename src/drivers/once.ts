/** `Client.once` for an ORM that begins its own transactions. The ORM's driver adopts the client's transaction instead. */

import { AsyncLocalStorage } from 'node:async_hooks';
import { DqliteError, type Client, type OnceOptions, type Transaction } from '../client/index.ts';

/** Passes the transaction through the ORM to its driver, and the driver's client back. */
interface Handover {
  transaction: Transaction | undefined;
  client: Client | undefined;
  /** False once the function runs, because other transactions that it starts have their own outcome. */
  isPending: boolean;
}

const handovers = new AsyncLocalStorage<Handover>();

/** Runs `work` through `run`, which must wrap it in exactly one transaction of the ORM. `convert` gets the errors that `work` did not throw. */
export async function onceInOrm<Tx>(
  run: (work: (transaction: Tx) => Promise<unknown>) => Promise<unknown>,
  key: string,
  work: (transaction: Tx) => Promise<unknown>,
  options: OnceOptions | undefined,
  convert = (error: unknown): unknown => error,
): Promise<unknown> {
  const runWith = (handover: Handover, body: typeof work): Promise<unknown> =>
    handovers.run(handover, () =>
      run(transaction => {
        handover.isPending = false;
        return body(transaction);
      }),
    );
  // An ORM hides its driver, so find the client with an empty transaction, which sends nothing.
  const probe: Handover = { transaction: undefined, client: undefined, isPending: true };
  await runWith(probe, async () => {});
  if (probe.client === undefined)
    throw new DqliteError(
      'USAGE',
      "once() takes an ORM instance that uses dqlite-node's adapter, and not a transaction",
    );
  let wrapped: Error | undefined;
  let failure: unknown;
  const attempt = (transaction: Transaction): Promise<unknown> =>
    runWith({ transaction, client: undefined, isPending: true }, work).catch((error: unknown) => {
      // The client decides about a retry by the cause, so nothing depends on how the ORM wraps errors.
      failure = error;
      throw (wrapped = new Error('rolled back by the application', { cause: transaction.abortCause }));
    });
  try {
    return await probe.client.once(key, attempt, options);
  } catch (error) {
    throw error === wrapped ? failure : convert(error);
  }
}

/** Returns undefined outside `onceInOrm`. Otherwise the driver must begin nothing, and use the transaction, if there is one. */
export function takeHandover(client: Client): Pick<Handover, 'transaction'> | undefined {
  const handover = handovers.getStore();
  if (handover?.isPending !== true) return undefined;
  handover.client = client;
  return handover;
}
