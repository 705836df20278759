/**
 * The messages of WITNESSSYNC (raft and disk spec section 5.13), and this node's side of sending them. Every message
 * and every response carries the sender's setting, which spreads it through the cluster.
 */

import { DqliteError } from '../../../base/lib/errors.ts';
import type { LogIndex, RaftPeer, ServerId, Term } from '../../raft/index.ts';
import { CHECK_INTERVAL_MS, BackgroundTask, type WitnessContext } from './context.ts';
import { decodeSetting, encodeSetting } from './notes.ts';
import { PROBE_NAME } from './store.ts';

/** Asks the receiver to test the store at `location`, and to confirm that it has this id and this probe. */
export interface StoreCheckRequest {
  readonly kind: 'check';
  readonly location: string;
  readonly storeId: string;
  readonly probe?: string;
  readonly retest?: boolean;
}

export type WitnessAction =
  /** Exchanges settings. A receiver that is bound to the configuration at `index` also looks for `probe` in its store. */
  | { readonly kind: 'greet'; readonly probe?: string | undefined; readonly index?: LogIndex }
  | StoreCheckRequest
  /** Asks the receiver to bind itself durably. `binding` is the line to write to `dqlite-node-id`. */
  | { readonly kind: 'bind'; readonly term: Term; readonly binding: string }
  /** Asks the receiver to read the newly armed key from the store, so that it learns that it can take over. */
  | { readonly kind: 'read' }
  /** Asks the receiver to demote the sender to a standby, because the sender is stopping. */
  | { readonly kind: 'leave' };

export type WitnessMessage = WitnessAction & {
  readonly cluster: string;
  readonly from: string;
  readonly setting?: string | undefined;
};

export interface WitnessResponse {
  /** Why the action failed. The other fields may then be missing. */
  readonly error?: string | undefined;
  readonly setting?: string | undefined;
  /** The last entry that the member knows to be committed. */
  readonly committed: LogIndex;
  /** The index of the configuration that the member is bound to. */
  readonly bound: LogIndex;
  /** Why the member could not take over now. */
  readonly obstacle?: string | undefined;
  /** Whether the member has found that both voters could win its key. */
  readonly isKeyUnsafe?: boolean | undefined;
  /** Whether the member has found the probe of a greeting. */
  readonly hasProbe?: boolean | undefined;
  readonly uptimeMs: number;
}

/** A response, with the member's start time converted to this node's clock. */
export type TimedResponse = WitnessResponse & { readonly startedMs: number };

interface MemberSyncState {
  readonly task: BackgroundTask;
  /** The term, configuration index and setting version at the time of the last answered request. */
  stateKey: string;
  answer: TimedResponse | 'unsupported' | undefined;
  /** The sequence number of the request that `answer` belongs to. */
  number: number;
}

const SYNC_BACKOFF = { firstMs: 200, maxMs: 10_000 };

export const unsupportedError = ({ address }: RaftPeer): DqliteError =>
  new DqliteError('UNSUPPORTED', `${address} does not support a witness`, {
    hint: 'upgrade it to dqlite-node',
  });

export class WitnessExchange {
  readonly #context: WitnessContext;
  readonly #syncStates = new Map<ServerId, MemberSyncState>();
  #requestCount = 0;

  constructor(context: WitnessContext) {
    this.#context = context;
  }

  /** Sends 'greet' to these members every minute, on a new term, configuration or setting, and more often while they cannot take over. */
  syncWith(members: readonly RaftPeer[]): void {
    const stateKey = this.#stateKey;
    for (const id of this.#syncStates.keys())
      if (!members.some(member => member.id === id)) this.#syncStates.delete(id);
    for (const member of members) {
      const contact = this.#syncStateOf(member.id);
      if (contact.stateKey !== stateKey) {
        Object.assign(contact, { stateKey, answer: undefined, number: this.#requestCount });
        contact.task.reset();
      }
      contact.task.run(async () => {
        const { obstacle } = await this.send(member, { kind: 'greet' }).catch(
          (error: unknown): Partial<WitnessResponse> => {
            // Do not retry a member without witness support: its upgrade will break the connection, which triggers a new greeting.
            if (contact.answer === 'unsupported' && (error as DqliteError).code === 'UNSUPPORTED') return {};
            throw error;
          },
        );
        if (obstacle !== undefined) throw new DqliteError('IO', obstacle);
      }, CHECK_INTERVAL_MS);
    }
  }

  /** Greets a member again soon, because it may have restarted with another version or directory. */
  onUnreachable(id: ServerId): void {
    const task = this.#syncStates.get(id)?.task;
    if (task?.problem === undefined) task?.reset();
  }

  /** Returns the member's latest response; undefined if the term, configuration or setting has changed since. */
  latestResponse(id: ServerId): MemberSyncState['answer'] {
    const contact = this.#syncStates.get(id);
    return contact?.stateKey === this.#stateKey ? contact.answer : undefined;
  }

  /** Sends a message and resolves with the response. Rejects with a DqliteError that names the member, or with FileError. */
  async send(member: RaftPeer, action: WitnessAction): Promise<WitnessResponse> {
    const { node, options, setting } = this.#context;
    const [number, stateKey] = [++this.#requestCount, this.#stateKey];
    const sender = {
      cluster: node.identity.id,
      from: String(node.raft.id),
      setting: setting && encodeSetting(setting),
    };
    const json = await options.sendSyncRequest(member.address, JSON.stringify({ ...action, ...sender }));
    if (json === undefined) throw new DqliteError('CONNECTION', `${member.address} is not responding`);
    const answer = json === 'unsupported' ? json : readResponse(member, json, this.#context.nowMs);
    const contact = this.#syncStateOf(member.id);
    if (number > contact.number && (answer === 'unsupported' || answer.error === undefined)) {
      Object.assign(contact, { stateKey, answer, number });
      if (answer !== 'unsupported' && answer.obstacle !== undefined) this.onUnreachable(member.id);
    }
    if (answer === 'unsupported') throw unsupportedError(member);
    if (answer.error !== undefined) throw new DqliteError('CONFIGURATION', `${member.address}: ${answer.error}`);
    await this.#context.adoptSetting(decodeSetting(answer.setting));
    return answer;
  }

  get #stateKey(): string {
    const { node, setting } = this.#context;
    return `${node.raft.term} ${node.raft.configurationIndex} ${setting?.version}`;
  }

  #syncStateOf(id: ServerId): MemberSyncState {
    const known = this.#syncStates.get(id);
    const contact = known ?? {
      task: new BackgroundTask(this.#context.node, SYNC_BACKOFF),
      stateKey: '',
      answer: undefined,
      number: 0,
    };
    this.#syncStates.set(id, contact);
    return contact;
  }
}

/** Parses a WITNESSSYNC request. Returns undefined if it is malformed. */
export function readMessage(json: string): WitnessMessage | undefined {
  const { kind, cluster, from, setting = '', location, storeId, term, binding, probe } = parseFields(json);
  if (probe !== undefined && (typeof probe !== 'string' || !PROBE_NAME.test(probe))) return undefined;
  const areStrings = (...values: unknown[]): boolean => values.every(value => typeof value === 'string');
  const isAction =
    (kind === 'check' && areStrings(location, storeId)) ||
    (kind === 'bind' && areStrings(binding) && typeof term === 'number') ||
    ['greet', 'read', 'leave'].includes(kind as string);
  return isAction && areStrings(cluster, from, setting) ? (JSON.parse(json) as WitnessMessage) : undefined;
}

function readResponse({ address }: RaftPeer, json: string, nowMs: number): TimedResponse {
  const answer = parseFields(json);
  const isComplete = [answer['committed'], answer['bound'], answer['uptimeMs']].every(
    value => typeof value === 'number',
  );
  if (isComplete || typeof answer['error'] === 'string')
    return { ...(answer as unknown as WitnessResponse), startedMs: nowMs - Number(answer['uptimeMs']) };
  throw new DqliteError('PROTOCOL', `${address} sent an invalid response to WITNESSSYNC`);
}

function parseFields(json: string): Record<string, unknown> {
  try {
    return { ...(JSON.parse(json) as object) };
  } catch {
    return {};
  }
}
