/** Message channels between threads that one side can poll synchronously, without a turn of its event loop. */

import { MessageChannel, receiveMessageOnPort } from 'node:worker_threads';
import type { Mailbox, MessagePort, ThreadPort } from './types.ts';

export type { Mailbox, MessagePort };

/**
 * Creates a channel and passes one end to `send`, which must transfer it to another thread. Messages that `take` has not
 * returned go to `received` in a later turn of the event loop. `closed` is called when the other side closes the channel or
 * its thread exits.
 */
export function openMailbox(
  send: (port: MessagePort) => void,
  received: (message: unknown) => void,
  closed: () => void,
): Mailbox {
  const { port1, port2 } = new MessageChannel();
  port1.on('message', received);
  port1.on('close', closed);
  port1.unref();
  send(port2);
  return {
    take: () => receiveMessageOnPort(port1)?.message as unknown,
    reply: message => port1.postMessage(message),
    close: () => port1.close(),
  };
}

/** Returns the other end of a mailbox. `closed` is called when the receiver stops accepting messages. */
export function mailboxSender(port: MessagePort, closed: () => void): ThreadPort & { close(): void } {
  port.on('close', closed);
  return { post: message => port.postMessage(message), close: () => port.close() };
}
