/** The change feed of a synchronous database. The node's thread runs the feed (`thread/feed.ts`). */

import { EventEmitter } from 'node:events';
import type { MessagePort } from 'node:worker_threads';
import { withClusterChange } from '../../base/lib/errors.ts';
import type { Row, RowChange, Value } from '../../client/index.ts';
import { feedOptionsError } from '../../protocol/feed-position.ts';
import type { FeedMessage } from './replicated/messages.ts';
import type { ChangeWatcher, WatchOptions } from './types.ts';
import { SqlFailure, type RawValue, type WatchFormat } from './connection.ts';

export function checkWatchOptions(options: WatchOptions): void {
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw new TypeError("changes() takes an options object, such as { tables: ['item'] }");
  const unknown = Object.keys(options).find(name => !['tables', 'after', 'initial'].includes(name));
  const problem =
    unknown === undefined
      ? feedOptionsError(options)
      : `unknown option "${unknown}": valid options are tables, after, initial`;
  if (problem !== undefined) throw new TypeError(`changes(): ${problem}`);
}

export class PortChangeWatcher extends EventEmitter implements ChangeWatcher {
  readonly #port: MessagePort;
  readonly #format: WatchFormat;
  readonly #onClosed: () => void;
  #isClosed = false;

  constructor(port: MessagePort, format: WatchFormat, onClosed: () => void) {
    super();
    this.#port = port;
    this.#format = format;
    this.#onClosed = onClosed;
    port.on('message', (message: FeedMessage) => this.#onMessage(message));
  }

  #onMessage(message: FeedMessage): void {
    if (this.#isClosed) return;
    if ('failed' in message) {
      const { message: text, code, sqliteCode } = message.failed;
      this.close();
      this.emit('error', this.#format.error(withClusterChange(new SqlFailure(text, code, sqliteCode), message.failed)));
      return;
    }
    this.#port.postMessage('taken');
    const { event } = message;
    this.emit('change', { ...event, changes: event.changes.map(change => this.#convertChange(change)) });
  }

  #convertChange({ table, kind, key, before, after }: RowChange): object {
    const value = (stored: Value): unknown => this.#format.value(stored as RawValue);
    const row = (stored: Row | undefined): object | undefined =>
      stored && Object.fromEntries(Object.entries(stored).map(([name, one]) => [name, value(one)]));
    return { table, kind, key: key.map(value), before: row(before), after: row(after) };
  }

  close(): void {
    this.#isClosed = true;
    this.#port.close();
    this.#onClosed();
  }
}

/** Converts a bigint to a number if it is a safe integer. Returns any other value unchanged. */
export const toNumberIfSafe = (value: RawValue): RawValue =>
  typeof value === 'bigint' && Number.isSafeInteger(Number(value)) ? Number(value) : value;
