/**
 * The parts of a cluster's state. Each is immutable and exists once, so a state is a short list of ids. Each part
 * caches its transitions, so the core runs once for each of its own states, not once for each state of the cluster.
 */

import { createHash } from 'node:crypto';
import type { FollowerEvidence, WitnessDecision, LogIndex, Term } from '../../../../src/core/raft/index.ts';
import { SafetyError } from '../checker.ts';
import {
  describe,
  Machine,
  type Call,
  type DiskQueue,
  type Effects,
  type Event,
  type MachineOptions,
  type Message,
} from './machine.ts';

export function cached<Key, Value>(cache: Map<Key, Value>, key: Key, compute: () => Value): Value {
  let value = cache.get(key);
  if (value === undefined) cache.set(key, (value = compute()));
  return value;
}

export interface NamedEvent {
  readonly name: string;
  readonly event: Event;
  readonly slow?: DiskQueue;
}

export interface Transition extends Effects {
  readonly next: NodeState;
}

export class NodeState {
  readonly id: number;
  readonly node: number;
  readonly term: Term;
  readonly isLeader: boolean;
  readonly mayRead: boolean;
  readonly mayArm: boolean;
  readonly hasStaleRead: boolean;
  readonly evidence: FollowerEvidence | undefined;
  readonly commitIndex: LogIndex;
  readonly waitingQueues: readonly DiskQueue[];
  readonly log: readonly { readonly term: Term; readonly text: string }[];
  readonly #options: MachineOptions;
  readonly #events: readonly NamedEvent[];
  readonly #all: Map<string, NodeState>;
  readonly #transitions = new Map<NamedEvent, Transition>();

  static initial(options: MachineOptions): NodeState {
    return NodeState.#of(new Machine(options), options, [], new Map());
  }

  static #of(machine: Machine, options: MachineOptions, events: NamedEvent[], all: Map<string, NodeState>): NodeState {
    const key = createHash('sha1').update(machine.fingerprint).digest('base64');
    return cached(all, key, () => new NodeState(machine, options, events, all));
  }

  private constructor(machine: Machine, options: MachineOptions, events: NamedEvent[], all: Map<string, NodeState>) {
    const { raft, disk, termWrites, logWrites } = machine;
    this.#options = options;
    this.#events = events;
    this.#all = all;
    this.id = all.size;
    this.node = options.node;
    this.term = raft.term;
    this.isLeader = raft.role === 'leader';
    this.mayRead = raft.commitIndex >= (raft.barrierIndex ?? Infinity);
    this.mayArm = raft.witness.mayArm && !(raft.witness.isBound && raft.witness.isArmed);
    this.hasStaleRead = machine.hasStaleRead;
    this.evidence = machine.evidence;
    this.commitIndex = raft.commitIndex;
    this.waitingQueues = (['term', 'log'] as const).filter((_, i) => [termWrites, logWrites][i]!.length > 0);
    this.log = Array.from({ length: raft.log.lastIndex }, (_, i) => {
      const entry = raft.log.entryAt(i + 1) ?? disk.entries[i]!;
      return { term: entry.term, text: describe([entry.term, entry.type, entry.data]) };
    });
  }

  /** The number of states that this node has reached so far. */
  get count(): number {
    return this.#all.size;
  }

  after(named: NamedEvent): Transition {
    return cached(this.#transitions, named, () => {
      const machine = new Machine(this.#options);
      for (const { event, slow } of this.#events) machine.handle(event, slow);
      const effects = machine.handle(named.event, named.slow);
      return { ...effects, next: NodeState.#of(machine, this.#options, [...this.#events, named], this.#all) };
    });
  }
}

/** The messages in flight from one node to another, oldest first. */
export class Link {
  readonly id: number;
  readonly messages: readonly Message[];
  readonly #all: Map<string, Link>;
  readonly #longer = new Map<Message, Link>();
  #rest: Link | undefined = undefined;

  constructor(messages: readonly Message[] = [], all: Map<string, Link> = new Map()) {
    this.messages = messages;
    this.#all = all;
    this.id = all.size;
    all.set(describe(messages), this);
  }

  with(message: Message): Link {
    return cached(this.#longer, message, () => this.#of([...this.messages, message]));
  }

  /** The link without its oldest message. */
  get rest(): Link {
    return (this.#rest ??= this.#of(this.messages.slice(1)));
  }

  #of(messages: readonly Message[]): Link {
    return this.#all.get(describe(messages)) ?? new Link(messages, this.#all);
  }
}

/** The witness's records by configuration index, and the calls that have not taken effect yet. */
export class Store {
  readonly id: number;
  readonly records: ReadonlyMap<LogIndex, WitnessDecision | undefined>;
  readonly calls: ReadonlyMap<string, Call>;
  readonly #all: Map<string, Store>;
  readonly #with = new Map<Call, Store>();
  readonly #after = new Map<Call, Store>();

  constructor(
    records: Store['records'] = new Map(),
    calls: Store['calls'] = new Map(),
    all: Map<string, Store> = new Map(),
  ) {
    this.records = records;
    this.calls = calls;
    this.#all = all;
    this.id = all.size;
    all.set(describe([records, calls]), this);
  }

  with(call: Call): Store {
    return cached(this.#with, call, () => this.#of(this.records, new Map(this.calls).set(describe(call), call)));
  }

  after(call: Call): Store {
    return cached(this.#after, call, () => {
      const records = new Map(this.records);
      const calls = new Map(this.calls);
      calls.delete(describe(call));
      const existing = records.get(call.index);
      if (call.kind === 'arm') records.set(call.index, existing);
      if (call.kind === 'claim' || call.kind === 'close') {
        records.set(call.index, existing ?? (call.kind === 'close' ? 'closed' : BigInt(call.node)));
      }
      return this.#of(records, calls);
    });
  }

  #of(records: Store['records'], calls: Store['calls']): Store {
    return this.#all.get(describe([records, calls])) ?? new Store(records, calls, this.#all);
  }
}

/** What the safety properties need to know about the past (Raft paper, figure 3). */
export class History {
  readonly id: number;
  /** Each entry that any node has committed, with the lowest term in which a node did. */
  readonly committed: readonly { readonly text: string; readonly term: Term }[];
  readonly #leaders: ReadonlyMap<Term, number>;
  readonly #all: Map<string, History>;
  readonly #after = new Map<NodeState, History>();

  constructor(
    committed: History['committed'] = [],
    leaders: ReadonlyMap<Term, number> = new Map(),
    all: Map<string, History> = new Map(),
  ) {
    this.committed = committed;
    this.#leaders = leaders;
    this.#all = all;
    this.id = all.size;
    all.set(describe([committed, leaders]), this);
  }

  /** Keeps the leaders, so that no term may be used again. */
  withoutCommits(): History {
    return new History([], this.#leaders, this.#all);
  }

  /** Adds what a node's state shows. Throws SafetyError if it contradicts the history. */
  after(state: NodeState): History {
    return cached(this.#after, state, () => {
      const { node, term, log, commitIndex, isLeader } = state;
      const committed = [...this.committed];
      const leaders = new Map(this.#leaders);
      for (const [i, { text }] of log.slice(0, commitIndex).entries()) {
        if ((committed[i]?.text ?? text) !== text) {
          throw new SafetyError(`state machine safety: ${node} commits a different entry ${i + 1}`);
        }
        committed[i] = { text, term: Math.min(term, committed[i]?.term ?? term) };
      }
      if (isLeader) {
        const other = leaders.get(term) ?? node;
        if (other !== node) throw new SafetyError(`election safety: ${other} and ${node} lead term ${term}`);
        leaders.set(term, node);
        const missing = committed.findIndex((entry, i) => entry.term <= term && entry.text !== log[i]?.text);
        if (missing !== -1) {
          throw new SafetyError(`leader completeness: ${node} leads term ${term} without entry ${missing + 1}`);
        }
      }
      return this.#all.get(describe([committed, leaders])) ?? new History(committed, leaders, this.#all);
    });
  }
}

/**
 * The reads with evidence that are in flight, and that some leader would answer with stale data. A read may begin in any state,
 * and arrive at any leader in any later state, so this needs neither steps nor a budget.
 */
export class EvidenceInFlight {
  readonly id: number;
  readonly #reads: ReadonlyMap<string, NamedEvent>;
  readonly #all: Map<string, EvidenceInFlight>;
  readonly #with = new Map<number, Map<NodeState, EvidenceInFlight>>();

  constructor(reads: ReadonlyMap<string, NamedEvent> = new Map(), all: Map<string, EvidenceInFlight> = new Map()) {
    this.#reads = reads;
    this.#all = all;
    this.id = all.size;
    all.set(describe(reads), this);
  }

  /** Throws SafetyError if a leader accepts the evidence of a read that it would answer with stale data. */
  after(nodes: readonly NodeState[], { committed: { length } }: History): EvidenceInFlight {
    const leaders = nodes.filter(({ isLeader, commitIndex }) => isLeader && commitIndex < length);
    // Commit indexes only grow, and a future leader has a later term than all evidence so far.
    if (leaders.length === 0) return this.#all.get(NO_READS)!;
    const next = nodes.reduce((before: EvidenceInFlight, node) => before.#adding(node, length), this);
    for (const leader of leaders) for (const read of next.#reads.values()) leader.after(read);
    return next;
  }

  #adding(node: NodeState, committed: LogIndex): EvidenceInFlight {
    const { evidence } = node;
    if (evidence === undefined) return this;
    const byNode = cached(this.#with, committed, () => new Map<NodeState, EvidenceInFlight>());
    return cached(byNode, node, () => {
      const name = describe(evidence);
      const reads = new Map(this.#reads).set(name, { name, event: { kind: 'readWithEvidence', evidence, committed } });
      return this.#all.get(describe(reads)) ?? new EvidenceInFlight(reads, this.#all);
    });
  }
}

const NO_READS = describe(new Map());

export function checkLogMatching(one: NodeState, other: NodeState): void {
  const last = one.log.findLastIndex(({ term }, i) => term === other.log[i]?.term);
  for (let i = 0; i <= last; i++) {
    if (one.log[i]!.text === other.log[i]!.text) continue;
    throw new SafetyError(`log matching: ${one.node} and ${other.node} share entry ${last + 1}, but not ${i + 1}`);
  }
}
