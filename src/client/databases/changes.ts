/** The iterator of `Databases.changes`. It remembers the position, so that it continues there after a reconnect. */

import { DqliteError } from '../../base/lib/errors.ts';
import { databaseWatchDefect, type DatabaseChanges } from '../../protocol/feed-position.ts';
import { feature, type WireRequest } from '../../protocol/wire/index.ts';
import { endable } from '../changes/feed.ts';
import { NodeStream, type StreamContext } from '../changes/node-stream.ts';
import { ofKind } from '../transport/connection.ts';

export interface DatabaseChangesOptions {
  /** A pattern of database names, in which `*` matches any number of characters and `?` matches one. */
  readonly match: string;
  /** The position of an earlier event, or a read token. Without it, the first event lists all matching databases. */
  readonly after?: string | undefined;
  /** Ends the loop with DqliteError ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

const STREAM = { feature: feature.manyDatabases, what: 'subscriptions to many databases', since: '0.8.0' };

/** `checkOpen` is called at the first `next()`. Throws DqliteError USAGE. */
export function databaseChanges(
  context: StreamContext,
  { signal, ...options }: DatabaseChangesOptions,
  checkOpen: () => void,
): AsyncGenerator<DatabaseChanges, void> {
  const defect = databaseWatchDefect(options);
  if (defect !== undefined) throw new DqliteError('USAGE', `changes(): ${defect}`);
  const wanted = { ...options };
  const request = (): WireRequest => ({
    kind: 'watch',
    name: new Uint8Array(),
    notBefore: 0,
    json: JSON.stringify(wanted),
  });
  return endable(async function* (left) {
    checkOpen();
    const stream = new NodeStream(context, { ...STREAM, request, signal });
    left.signal.addEventListener('abort', stream.close);
    try {
      for (let answer = await stream.next(); answer !== undefined; answer = await stream.next()) {
        const event = JSON.parse(ofKind('event', answer).json) as DatabaseChanges;
        wanted.after = event.position;
        if (event.reset || event.changed.length + event.deleted.length > 0) yield event;
      }
    } finally {
      stream.close();
    }
  });
}
