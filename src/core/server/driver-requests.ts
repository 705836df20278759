/**
 * Handles UPLOAD, and the requests that let a driver preserve one logical SQLite connection across leader changes:
 * SESSION, TAG, OUTCOME and TIME_ZONE (wire spec sections 3.27 to 3.29, and 3.53).
 */

import {
  FAILURES,
  outcomeState,
  sessionOption,
  TAG_SCOPE_TRANSACTION,
  uploadOption,
  type WireRequest,
} from '../../protocol/wire/index.ts';
import type { Epoch } from '../../protocol/lease/index.ts';
import { SQLITE_CANTOPEN, SQLITE_ERROR, SQLITE_MISUSE } from '../../base/lib/sqlite-codes.ts';
import { clientZone } from '../../base/lib/time-zones.ts';
import {
  bytesToKey,
  checkCounters,
  historyLimitOf,
  isHistoryOpen,
  nameError,
  noDatabaseError,
  Session,
  SqlError,
} from '../engine/index.ts';
import type { Upload } from '../engine/index.ts';
import type { GatewayNode, Respond } from './gateway-node.ts';

const MAX_ZONE_NAME_LENGTH = 64;

type DriverRequest = Extract<WireRequest, { kind: 'session' | 'timeZone' | 'tag' | 'outcome' }>;

/** Handles SESSION, TIME_ZONE, TAG and OUTCOME. The node must be the leader. Calls `respond` once, possibly later, or throws SqlError. */
export function handleDriverRequest(
  request: DriverRequest,
  session: Session,
  node: GatewayNode,
  respond: Respond,
): void {
  const { client } = session;
  if (request.kind === 'outcome') return handleOutcome(request, session, node, respond);
  if (request.kind === 'timeZone') {
    const isKnown = request.name.length <= MAX_ZONE_NAME_LENGTH && clientZone(request.name) !== undefined;
    client.timeZone = isKnown ? request.name : undefined;
    return respond(isKnown ? { kind: 'empty' } : new SqlError(SQLITE_ERROR, FAILURES.unknownTimeZone.text));
  }
  if (request.kind === 'session') {
    checkCounters(request);
    client.keepsIdleLock = (request.options & sessionOption.keepsIdleLock) !== 0;
    client.copyCounters({ ...request, totalChanges: client.totalChanges });
    return respond({ kind: 'empty' });
  }
  const { scope } = request;
  if (scope === undefined) client.lastingTag = checkedTag(request);
  else if (scope === TAG_SCOPE_TRANSACTION) client.transaction.tag = checkedTag(request);
  else return respond(new SqlError(SQLITE_MISUSE, `unknown scope of a tag: ${scope}`));
  const { lastInsertId, changes } = client;
  return respond({ kind: 'tagged', index: node.commitIndex(), lastInsertId, changes });
}

/** Throws SqlError if a receipt cannot hold the tag. */
export function checkedTag<Tag extends { readonly writer: bigint; readonly sequence: number }>({
  writer,
  sequence,
}: Tag): Pick<Tag, 'writer' | 'sequence'> {
  if (!Number.isSafeInteger(sequence)) throw new SqlError(SQLITE_MISUSE, 'the sequence number of a tag is too large');
  return { writer, sequence };
}

/** Handles OUTCOME. A "not committed" response must be final, so it first ensures that no part of the request can still commit. */
function handleOutcome(
  request: Extract<WireRequest, { kind: 'outcome' }>,
  session: Session,
  node: GatewayNode,
  respond: Respond,
): void {
  const { engine } = node;
  const { database } = session.client;
  for (const other of database.sessions) {
    if (other !== session && other instanceof Session && other.client.tag?.writer === request.writer) {
      other.terminate(noDatabaseError());
    }
  }
  engine.guard(() => database.commitGroup());
  database.whenSendable(database.store.newest, false, error => {
    // Fail while writes are rejected: an entry may survive a restart even though its disk write failed.
    const rejection = error ?? engine.writeRejection();
    if (rejection !== undefined) return respond(rejection);
    const stored = engine.receipts.find(database.key, request, request.since);
    // A receipt can contain rows of a deleted database with the same name.
    const limit = historyLimitOf(engine, session.user, database.key, 'read');
    const found = typeof stored === 'string' || isHistoryOpen(limit, stored.index - 1) ? stored : 'forgotten';
    const response = { kind: 'outcome', index: node.commitIndex() } as const;
    if (typeof found === 'string')
      return respond({ ...response, state: outcomeState[found], tail: 0, response: new Uint8Array() });
    return respond({ ...response, state: outcomeState.committed, tail: found.tail, response: found.response });
  });
}

/** Handles UPLOAD: receives an SQLite file, one chunk per request (wire spec section 3.23). */
export class FileReceiver {
  readonly #node: GatewayNode;
  readonly #user: string;
  #upload: Upload | undefined = undefined;
  #base: number | undefined = undefined;

  /** `user` is the identity that the client's permissions are granted to. */
  constructor(node: GatewayNode, user: string) {
    this.#node = node;
    this.#user = user;
  }

  get isReceiving(): boolean {
    return this.#upload !== undefined;
  }

  /** Stores a chunk. Calls `answer`, possibly synchronously, when the client may send another. Throws SqlError. */
  add(
    { name, options, base, content }: Extract<WireRequest, { kind: 'upload' }>,
    epoch: Epoch | undefined,
    answer: (error: SqlError | undefined) => void,
  ): void {
    const problem = nameError(name);
    if (problem !== undefined) throw new SqlError(SQLITE_CANTOPEN, problem);
    const isLast = (options & uploadOption.last) !== 0;
    const replaces = (options & uploadOption.replace) !== 0;
    const baseProblem = this.#baseProblem(base, replaces);
    if (baseProblem !== undefined) {
      this.close();
      throw new SqlError(SQLITE_MISUSE, `the base of an upload ${baseProblem}`);
    }
    this.#base = base;
    this.#upload ??= this.#node.engine.beginUpload(bytesToKey(name), this.#user, replaces, epoch, base);
    this.#upload.add(content, isLast, error => {
      if (isLast || error !== undefined) this.close();
      answer(error);
    });
  }

  #baseProblem(base: number | undefined, replaces: boolean): string | undefined {
    if (this.isReceiving) return base === this.#base ? undefined : 'must be the same in all chunks';
    if (base === undefined) return undefined;
    if (!replaces) return 'requires the option that replaces the database';
    return base > this.#node.commitIndex() ? `must be a committed entry, and ${base} is not` : undefined;
  }

  /** Releases the current upload, and aborts it if it is incomplete. */
  close(): void {
    this.#upload?.close();
    this.#upload = undefined;
  }
}
