/**
 * One node of the exhaustive search: the real core, its disk, and the part of the host that the core relies on. It is
 * deterministic, so the search recreates a state by replaying the events that led to it.
 */

import { Queue } from '../../../../src/base/lib/queue.ts';
import {
  decodeDemotion,
  encodeConfiguration,
  Raft,
  type Configuration,
  type FollowerEvidence,
  type LogIndex,
  type RaftInput,
  type RaftOutput,
  type RaftPeer,
  type Term,
} from '../../../../src/core/raft/index.ts';
import { SafetyError } from '../checker.ts';
import { Disk, type Write } from '../disk.ts';

export type Message = Extract<RaftOutput, { kind: 'send' }>['message'];

/** A request outside the Raft protocol. It may take effect at any later time, even after its sender has crashed. */
export type Call =
  | { readonly kind: 'arm' | 'claim' | 'close'; readonly index: LogIndex; readonly node: number }
  | { readonly kind: 'bind' | 'bound'; readonly index: LogIndex; readonly term: Term; readonly node: number };

export type DiskQueue = 'term' | 'log';

/** A node's evidence, and how many entries were committed when the node gave it. A read with it must see them all. */
export interface SampledEvidence {
  readonly evidence: FollowerEvidence;
  readonly committed: LogIndex;
}

export type Event =
  | { readonly kind: 'input'; readonly input: RaftInput }
  | { readonly kind: 'timeout' | 'crash' | 'loseEntry' | 'startArming' }
  | { readonly kind: 'read'; readonly isStale: boolean }
  | ({ readonly kind: 'readWithEvidence' } & SampledEvidence)
  | { readonly kind: 'sync'; readonly queue: DiskQueue }
  | { readonly kind: 'bind' | 'bound'; readonly index: LogIndex; readonly term: Term };

export interface Effects {
  readonly sent: { readonly to: number; readonly message: Message }[];
  readonly calls: Call[];
  /** The queues in which this event started a write. */
  readonly written: Set<DiskQueue>;
}

export interface MachineOptions {
  readonly node: number;
  readonly configuration: Configuration;
  readonly leases: boolean;
  readonly skippedTerms: number;
}

export const peerOf = (node: number): RaftPeer => ({ id: BigInt(node), address: `n${node}` });

/**
 * Time passes only in a `timeout` event, by more than any timer of the core. So a time is either now or long ago, and
 * the number of states is finite. Clocks start above every other number, which lets `fingerprint` recognize times.
 */
const ELECTION_TIMEOUT_MS = 100_000;
const STEP_MS = 2 * ELECTION_TIMEOUT_MS;
const START_MS = 2 ** 50;
const FRESH_READ = 1;
const STALE_READ = 2;

export class Machine {
  raft!: Raft;
  readonly disk: Disk = new Disk();
  termWrites: Extract<RaftOutput, { kind: 'storeTerm' }>[] = [];
  logWrites: Write[] = [];
  hasStaleRead = false;
  readonly #options: MachineOptions;
  #witnessIndex: LogIndex = 0;
  #applied: LogIndex = 0;
  #nowMs = START_MS;
  #effects: Effects = { sent: [], calls: [], written: new Set() };

  constructor(options: MachineOptions) {
    this.#options = options;
    this.disk.term = 1;
    this.disk.entries.push({ term: 1, type: 'change', data: encodeConfiguration(options.configuration) });
    this.#start();
    this.#finishWrites(new Set());
  }

  /** Writes finish at once, except in the queue `slow` and in a queue that is still waiting for a `sync` event. */
  handle(event: Event, slow?: DiskQueue): Effects {
    this.#effects = { sent: [], calls: [], written: new Set() };
    const waiting = new Set<DiskQueue | undefined>([slow]);
    const isRestart = event.kind === 'crash' || event.kind === 'loseEntry';
    if (this.termWrites.length > 0 && !isRestart) waiting.add('term');
    if (this.logWrites.length > 0 && !isRestart) waiting.add('log');
    this.#dispatch(event);
    this.#finishWrites(waiting);
    return this.#effects;
  }

  /** Equal for two machines that behave alike from now on. It includes every field of the core. */
  get fingerprint(): string {
    const { raft, disk, termWrites, logWrites, hasStaleRead } = this;
    return describe(
      [raft, disk, termWrites, logWrites, hasStaleRead, this.#witnessIndex, this.evidence],
      this.#nowMs,
      new Set(),
    );
  }

  /** What a read from this node's machine would carry. A leader does not trust that its own clients send nothing. */
  get evidence(): FollowerEvidence | undefined {
    const { id, role, term, configurationIndex, evidence } = this.raft;
    return role === 'leader' ? { voter: id, leader: id, term, configurationIndex } : evidence;
  }

  #dispatch(event: Event): void {
    const { raft, disk } = this;
    switch (event.kind) {
      case 'input':
        return this.#step(event.input);
      case 'timeout':
        this.#nowMs += STEP_MS;
        return this.#step({ kind: 'tick' });
      case 'crash':
        return this.#start();
      case 'loseEntry':
        disk.entries.pop();
        disk.term = disk.entries.at(-1)!.term;
        disk.votedFor = undefined;
        return this.#start();
      case 'sync':
        return this.#finishWrite(event.queue);
      case 'read':
        this.hasStaleRead ||= event.isStale;
        return this.#step({ kind: 'read', request: event.isStale ? STALE_READ : FRESH_READ });
      case 'readWithEvidence':
        if (raft.commitIndex >= event.committed || !raft.acceptsEvidence(event.evidence)) return;
        throw new SafetyError(`linearizable reads: ${raft.id} accepts the evidence of ${event.evidence.voter}`);
      case 'startArming':
        return this.#callPeer('bind', raft.configurationIndex, raft.term);
      case 'bind':
      case 'bound':
        this.#step({ kind: 'bind', index: event.index, term: event.term });
        if (raft.witness.index !== event.index) return;
        this.#witnessIndex = event.index;
        if (event.kind === 'bind') this.#callPeer('bound', event.index, event.term);
        else this.#step({ kind: 'arm', index: event.index });
    }
  }

  #callPeer(kind: 'bind' | 'bound', index: LogIndex, term: Term): void {
    const { peer } = this.raft.witness;
    if (peer !== undefined) this.#effects.calls.push({ kind, index, term, node: Number(peer.id) });
  }

  #start(): void {
    const { node, leases, skippedTerms } = this.#options;
    const times = { heartbeatMs: STEP_MS, electionTimeoutMs: ELECTION_TIMEOUT_MS };
    const settings = { leases, mayOweLease: leases, witnessIndex: this.#witnessIndex, seed: skippedTerms };
    const options = { ...peerOf(node), ...times, ...settings };
    this.raft = new Raft(options, this.disk.load());
    this.termWrites = [];
    this.logWrites = [];
    this.hasStaleRead = false;
    this.#applied = 0;
    this.#step({ kind: 'start' });
  }

  #finishWrites(waiting: ReadonlySet<DiskQueue | undefined>): void {
    for (;;) {
      if (this.termWrites.length > 0 && !waiting.has('term')) this.#finishWrite('term');
      else if (this.logWrites.length > 0 && !waiting.has('log')) this.#finishWrite('log');
      else return;
    }
  }

  #finishWrite(queue: DiskQueue): void {
    if (queue === 'term') {
      const { term, votedFor } = this.termWrites.shift()!;
      Object.assign(this.disk, { term, votedFor });
      return this.#step({ kind: 'termStored' });
    }
    const write = this.logWrites.shift()!;
    this.disk.write(write);
    this.#step(write.kind === 'append' ? { kind: 'stored', index: this.disk.lastIndex } : { kind: 'truncated' });
  }

  #step(input: RaftInput): void {
    const { raft } = this;
    const ledTerm = raft.role === 'leader' ? raft.term : undefined;
    const outputs = raft.step(input, this.#nowMs);
    if (raft.role === 'leader' && raft.term === ledTerm && outputs.some(({ kind }) => kind === 'truncate')) {
      throw new SafetyError(`leader append-only: ${raft.id} removes entries from its log`);
    }
    for (const answer of outputs.flatMap(output => this.#execute(output) ?? [])) this.#step(answer);
  }

  /** Returns the inputs that answer the output at once. */
  #execute(output: RaftOutput): RaftInput[] | undefined {
    const { node } = this.#options;
    switch (output.kind) {
      case 'storeTerm':
        this.#effects.written.add('term');
        return void this.termWrites.push(output);
      case 'append':
      case 'truncate':
        this.#effects.written.add('log');
        return void this.logWrites.push(output);
      case 'send':
        return void this.#effects.sent.push({ to: Number(output.to.id), message: output.message });
      case 'witnessRequest':
        return void this.#effects.calls.push({ kind: output.action, index: output.index, node });
      case 'readEntries': {
        const { peer, firstIndex, lastIndex, maxBytes } = output;
        return [{ kind: 'entriesRead', peer, firstIndex, entries: this.disk.read(firstIndex, lastIndex, maxBytes) }];
      }
      case 'commit':
        return this.#apply(output.index);
      case 'readFinished':
        if (output.request !== STALE_READ) return undefined;
        if (output.confirmed) throw new SafetyError(`linearizable reads: ${node} confirms a stale read`);
        this.hasStaleRead = false;
        return undefined;
      case 'violation':
        throw new SafetyError(`protocol: ${node} rejects a message from ${output.peer}: ${output.reason}`);
      default:
        return undefined;
    }
  }

  #apply(commitIndex: LogIndex): RaftInput[] {
    const inputs: RaftInput[] = [];
    while (this.#applied < commitIndex) {
      const entry = this.disk.entries[this.#applied++];
      const server = entry?.type === 'barrier' ? decodeDemotion(entry.data) : undefined;
      if (server !== undefined) inputs.push({ kind: 'demoted', server, index: this.#applied });
    }
    return inputs;
  }
}

/** Constant, or overwritten by the next step. `load.ts` gives private fields the prefix `$`. */
const IGNORED_FIELDS = new Set(['settings', '$outputs']);

export function describe(value: unknown, nowMs = 0, seen: Set<object> = new Set()): string {
  if (typeof value === 'number' && value > START_MS / 2 && value !== Infinity) {
    return value <= nowMs - STEP_MS ? '-Infinity' : `now+${value - nowMs}`;
  }
  if (typeof value === 'function') return '';
  if (typeof value !== 'object' || value === null) return String(value);
  if (value instanceof Uint8Array) return Buffer.from(value).toString('latin1');
  const list = (items: Iterable<unknown>): string[] => Array.from(items, item => describe(item, nowMs, seen));
  if (Array.isArray(value) || value instanceof Queue) return `[${list(value).join()}]`;
  if (value instanceof Set || value instanceof Map) return `[${list(value).sort().join()}]`;
  // The parts of the core refer to each other.
  if (value.constructor !== Object && seen.size === seen.add(value).size) return '^';
  let text = '{';
  for (const [name, field] of Object.entries(value)) {
    if (!IGNORED_FIELDS.has(name)) text += `${describe(field, nowMs, seen)},`;
  }
  return `${text}}`;
}
