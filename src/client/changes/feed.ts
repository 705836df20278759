/** The iterator of `db.changes`. It remembers the position, so that the feed continues there after a reconnect. */

import { encodeUtf8, uint32At, WORD_SIZE } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { feedOptionsError } from '../../protocol/feed-position.ts';
import { parseToken } from '../../protocol/read-token.ts';
import { responseType, STORED_ROWS_SCHEMA } from '../../protocol/wire/index.ts';
import type { WireRequest, EventHeader } from '../../protocol/wire/index.ts';
import { OPTION_CHOICES } from '../options.ts';
import { expectKind, type ReplyOf } from '../transport/connection.ts';
import type { ChangeEvent, ChangesOptions, RowChange } from '../types.ts';
import { RowDecoder, type RowFormat } from '../values/row-decoder.ts';
import { NodeStream, type StreamContext } from './node-stream.ts';
import { parseResume, retryOutages } from './resume.ts';

/** The minimum interval between events without changes. They keep a saved position from becoming too old. */
const IDLE_EVENT_INTERVAL_MS = 10_000;

const OPTION_NAMES = ['tables', 'after', 'initial', 'resume', 'signal', 'integers', 'dates', 'blobs'];

export interface FeedSource {
  readonly context: StreamContext;
  readonly database: string;
  readonly format: (options: ChangesOptions) => RowFormat;
  /** Resolves with a read token. With `resume`, the client's `timeoutMs` does not apply. Rejects with DqliteError. */
  readonly token: (signal: AbortSignal, resume: boolean) => Promise<string>;
  /** Throws DqliteError CLOSED if the client was closed. */
  readonly checkOpen: () => void;
}

/** Returns the iterator of a change feed. Throws DqliteError USAGE for invalid options. */
export function openChangeFeed(source: FeedSource, options: ChangesOptions): AsyncGenerator<ChangeEvent, void> {
  const problem = findOptionProblem(options);
  if (problem !== undefined) throw new DqliteError('USAGE', `changes(): ${problem}`);
  const resume = parseResume('changes()', options.resume);
  return abortableGenerator(controller => streamEvents(source, options, resume, controller));
}

/** Creates a generator with its own AbortController, which is aborted when the caller invokes `return`. */
export function abortableGenerator<T>(
  create: (controller: AbortController) => AsyncGenerator<T, void>,
): AsyncGenerator<T, void> {
  const controller = new AbortController();
  const events = create(controller);
  // Abort first: a generator queues `return` behind a pending `next`, which may wait for a commit forever.
  const finish = events.return.bind(events);
  events.return = value => {
    controller.abort(null);
    return finish(value);
  };
  return events;
}

function findOptionProblem(options: ChangesOptions): string | undefined {
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    return "the argument must be an options object, such as { tables: ['item'] }";
  for (const [name, value] of Object.entries(options)) {
    if (!OPTION_NAMES.includes(name)) return `unknown option "${name}": valid options are ${OPTION_NAMES.join(', ')}`;
    const choices = OPTION_CHOICES[name as keyof typeof OPTION_CHOICES];
    if (value !== undefined && choices?.includes(value) === false) return `"${name}" must be ${choices.join(' or ')}`;
  }
  return feedOptionsError(options);
}

async function* streamEvents(
  source: FeedSource,
  options: ChangesOptions,
  resume: boolean,
  controller: AbortController,
): AsyncGenerator<ChangeEvent, void> {
  source.checkOpen();
  const { tables, initial, signal } = options;
  const { clock } = source.context.host;
  const format = source.format(options);
  let { after } = options;
  let notBefore = 0;
  const name = encodeUtf8(source.database);
  const request = (): WireRequest => ({
    kind: 'watch',
    name,
    notBefore,
    json: JSON.stringify({ tables, after, initial }),
  });
  const stream = new NodeStream(source.context, {
    featureName: 'change feeds',
    request,
    signal,
    resume,
  });
  controller.signal.addEventListener('abort', stream.close);
  let delivered = { position: '', atMs: -Infinity };
  try {
    if (after === undefined) notBefore = await fetchCommitIndex(source, resume, stream.closeSignal);
    for (let reply = await stream.next(); reply !== undefined; reply = await stream.next()) {
      const event = decodeEvent(expectKind('event', reply), format);
      // Before accepting a reset, try the other nodes: this one may have restarted and lost versions that they still retain.
      if (event.reset && after !== undefined && stream.tryAnotherNode()) continue;
      stream.keepCurrentNode();
      // Only a complete event at a new position counts as progress. A damaged node can still send partial or repeated events.
      if (!event.partial && event.position !== after) stream.clearDamagedNodes();
      // A position with a dot lies inside a change that spans several events. Deliver the next event even if it is empty.
      const hasData = event.changes.length + event.schema.length > 0 || event.reset || after?.includes('.') === true;
      after = event.position;
      if (!hasData && (after === delivered.position || clock.monotonicMs() - delivered.atMs < IDLE_EVENT_INTERVAL_MS))
        continue;
      delivered = { position: after, atMs: clock.monotonicMs() };
      yield event;
    }
  } finally {
    stream.close();
  }
}

/** Returns the leader's commit index, so that a follower does not start the feed before the caller's last write. */
async function fetchCommitIndex({ token, context }: FeedSource, resume: boolean, closed: AbortSignal): Promise<number> {
  try {
    const retry = { clock: context.host.clock, resume, signal: closed };
    return parseToken(await retryOutages(retry, () => token(closed, resume)))?.index ?? 0;
  } catch (error) {
    // A C leader does not report its commit index.
    if (closed.aborted || (error instanceof DqliteError && error.code === 'UNSUPPORTED')) return 0;
    throw error;
  }
}

const CHANGE_KINDS: Readonly<Record<string, RowChange['kind']>> = { i: 'insert', u: 'update', d: 'delete' };

/** Decodes an EVENT (wire spec section 3.30). Throws DqliteError PROTOCOL, or RangeError for an unrepresentable value. */
function decodeEvent({ json, rows }: ReplyOf<'event'>, format: RowFormat): ChangeEvent {
  try {
    const header = JSON.parse(json) as EventHeader;
    const { position, reset = false, partial = false, merged = false, schema = [], tables = [] } = header;
    return { position, changes: decodeChanges(tables, rows, format), reset, partial, merged, schema: [...schema] };
  } catch (cause) {
    if (cause instanceof RangeError) throw cause;
    throw new DqliteError('PROTOCOL', 'the server sent an invalid change event', { cause });
  }
}

function decodeChanges(tables: NonNullable<EventHeader['tables']>, bytes: Uint8Array, format: RowFormat): RowChange[] {
  const changes: RowChange[] = [];
  let offset = 0;
  const readRows = (asArrays: boolean): RowDecoder | undefined => {
    const start = offset + WORD_SIZE;
    offset = start + uint32At(bytes, offset);
    if (offset === start) return undefined;
    const decoder = new RowDecoder({ ...format, asArrays }, undefined);
    decoder.beginMessage({ type: responseType.rows, schema: STORED_ROWS_SCHEMA, body: bytes.subarray(start, offset) });
    return decoder;
  };
  for (const { name: table, kinds } of tables) {
    const [deletedKeys, keys, oldRows, newRows] = [readRows(true), readRows(true), readRows(false), readRows(false)];
    for (const letter of kinds) {
      const kind = CHANGE_KINDS[letter]!;
      const key = (kind === 'delete' ? deletedKeys : keys)!.nextRow();
      const before = kind === 'insert' ? undefined : oldRows!.nextRow();
      const after = kind === 'delete' ? undefined : newRows!.nextRow();
      changes.push({ table, kind, key, before, after } as RowChange);
    }
  }
  return changes;
}
