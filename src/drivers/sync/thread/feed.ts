/** Runs a change feed for the application's thread, which receives the events as messages. */

import type { MessagePort } from 'node:worker_threads';
import type { ChangeEvent, ChangesOptions, Client } from '../../../client/index.ts';
import { AS_STORED } from '../../../client/internal.ts';
import { parseToken } from '../../../protocol/read-token.ts';
import type { FeedMessage } from '../replicated/messages.ts';
import type { WatchOptions } from '../types.ts';
import { toCallError } from './failures.ts';

/** The feed pauses while this many events wait for the application's event loop. */
const MAX_UNACKNOWLEDGED_EVENTS = 16;

/**
 * Resolves once the feed has started, and rejects if it cannot start. The feed owns `client`, and ends when the port is
 * closed. `reach` waits until local reads see a log index.
 */
export async function startFeed(
  client: Client,
  options: WatchOptions,
  port: MessagePort,
  reach: (index: number) => Promise<unknown>,
): Promise<void> {
  const feed = client.changes({ ...options, [AS_STORED]: true } as ChangesOptions);
  const post = (message: FeedMessage): void => port.postMessage(message);
  let waiting = 0;
  let resume: (() => void) | undefined;
  port.on('message', () => {
    waiting--;
    resume?.();
  });
  port.once('close', () => void client.close());
  const forward = async (first: IteratorResult<ChangeEvent, void>): Promise<void> => {
    for (let next = first; next.done !== true; next = await feed.next()) {
      const { value: event } = next;
      // A listener that reads the database must see the change.
      await reach(parseToken(event.position)?.index ?? 0);
      post({ event });
      if (++waiting >= MAX_UNACKNOWLEDGED_EVENTS) await new Promise<void>(resolve => (resume = resolve));
    }
  };
  forward(await feed.next()).catch((error: unknown) => post({ failed: toCallError(error, undefined) }));
}
