/** Channels between threads whose messages one side can take at once, without a turn of its event loop. */

import { MessageChannel, receiveMessageOnPort } from 'node:worker_threads';
import type { ThreadPort } from './types.ts';

/** That of `node:worker_threads`, whose types programs may not have. */
export interface MessagePort {
  postMessage(message: unknown): void;
  on(event: 'message' | 'close', listener: (message: unknown) => void): unknown;
  close(): void;
}

export interface Mailbox {
  /** Returns the next message that has come; undefined if there is none. */
  take(): unknown;
  /** Sends a message to the other end. */
  reply(message: unknown): void;
  close(): void;
}

/**
 * Makes a channel. `send` must send one end of it to another thread. Messages that are not taken arrive at `received` when
 * the event loop turns. `closed`: the other side has closed the channel, or its thread has ended.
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

/** Returns the other end of a mailbox. `closed`: nobody takes messages any more. */
export function mailTo(port: MessagePort, closed: () => void): ThreadPort & { close(): void } {
  port.on('close', closed);
  return { post: message => port.postMessage(message), close: () => port.close() };
}
