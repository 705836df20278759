/**
 * A bounded exhaustive search of the real consensus core on two or three nodes. From a prepared state, it visits every
 * interleaving of steps, breadth first, so a violation comes with a shortest trace.
 *
 * In each state it checks Raft's five safety properties. A leader that is missing a committed entry also gets a read,
 * which it must never confirm. Neither may it accept any evidence that a node could have given since that commit
 * (design rules, "Read evidence").
 *
 * - Unlimited steps: delivering or delaying a message, finishing a write, suspecting the peer of a pair, and reading
 *   the witness. A request to the witness takes effect at any later time, or never.
 * - Steps that the scenario bounds: timeouts, crashes, writes that stay unsynced, lost and repeated messages, client
 *   writes and reads, membership changes, arming, transfers, and reports that the leader is gone.
 *
 * The search checks safety, not progress. It leaves snapshots, failed writes and C members to the simulations. Time
 * passes only in steps that are longer than every timeout, so it cannot find a lease that is slightly too long.
 *
 * To compare states, it runs a copy of the compiled core whose private fields are public and whose election timeouts
 * are the shortest. Each node skips a fixed number of terms, which the scenario sets. The default is 0.
 */

import { messageOf } from '../../../../src/base/lib/errors.ts';
import type { MembershipChange, RaftInput, ServerRole } from '../../../../src/core/raft/index.ts';
import { describe, peerOf, type Call, type DiskQueue, type Event, type Message } from './machine.ts';
import {
  cached,
  checkLogMatching,
  EvidenceInFlight,
  History,
  Link,
  NodeState,
  Store,
  type NamedEvent,
} from './parts.ts';

const BUDGETS = [
  'timeouts',
  'crashes',
  /** Writes that stay unsynced until a later step, or are lost in a crash. */
  'slowWrites',
  /** Messages that are lost, or delivered a second time after later ones. Any message may be delayed forever. */
  'networkFaults',
  'writes',
  /** Reads of the newest data. A leader that is missing a committed entry always gets a read. */
  'reads',
  'changes',
  'transfers',
  'resignations',
  /** True or false reports that the leader's process is down, and elections that start before the timeout. */
  'suspicions',
  'campaigns',
  'armings',
  /** Only for the setup: Raft is not safe if a voter loses an entry at an arbitrary time. */
  'lostEntries',
] as const;

export type Budget = Partial<Record<(typeof BUDGETS)[number], number>>;

export interface Scenario {
  /** The roles of up to three nodes in the first log entry. */
  readonly roles: readonly ServerRole[];
  /** With leases, all nodes share one clock. Otherwise each has its own. */
  readonly leases?: boolean;
  /** How many terms each node skips where the core draws that number. The default is 0, so that all candidates compete for a term. */
  readonly skippedTerms?: readonly number[];
  /**
   * The steps that prepare the first state, by name. `settle` runs free steps until the cluster is idle. `give up commits` accepts
   * the loss of the entries that are committed so far.
   */
  readonly setup: readonly string[];
  /** What a leader may be asked to do with `changes`. */
  readonly changes?: readonly (readonly [node: number, role: ServerRole | 'only voter'] | 'renew')[];
  readonly budget: Budget;
}

export interface Result {
  readonly states: number;
  /** The sum of the individual nodes' state counts. */
  readonly nodeStates: number;
  /** The number of steps to the most distant state. */
  readonly depth: number;
  readonly violation?: { readonly message: string; readonly trace: readonly string[] };
}

interface State {
  readonly nodes: readonly NodeState[];
  /** By `linkOf`. */
  readonly links: readonly Link[];
  readonly store: Store;
  readonly history: History;
  readonly evidence: EvidenceInFlight;
  /** What is left of each of `BUDGETS`, as the digits of a number in base `DIGIT`. */
  readonly budget: number;
}

interface Step {
  readonly name: string;
  /** Throws if a property is violated. */
  readonly take: () => State;
}

interface Trace {
  readonly name: string;
  readonly previous: Trace | undefined;
}

const DIGIT = 16;
const UNITS = Object.fromEntries(BUDGETS.map((name, i) => [name, DIGIT ** i])) as Required<Budget>;
const pack = (budget: Budget): number => BUDGETS.reduce((sum, name) => sum + (budget[name] ?? 0) * UNITS[name], 0);
const has = ({ budget }: State, name: keyof Budget): boolean => Math.floor(budget / UNITS[name]) % DIGIT > 0;
/** Several times faster than the spread syntax, which matters here. */
const changed = (state: State, links: State['links'], store = state.store, budget = state.budget): State => ({
  nodes: state.nodes,
  links,
  store,
  history: state.history,
  evidence: state.evidence,
  budget,
});
const spend = (state: State, name: keyof Budget): State =>
  changed(state, state.links, state.store, state.budget - UNITS[name]);
const input = (value: RaftInput): Event => ({ kind: 'input', input: value });

const TIMEOUT: NamedEvent = { name: 'times out', event: { kind: 'timeout' } };
const CRASH: NamedEvent = { name: 'crashes', event: { kind: 'crash' } };
const LOSE_ENTRY: NamedEvent = { name: 'loses its last entry', event: { kind: 'loseEntry' } };
const READ: NamedEvent = { name: 'reads', event: { kind: 'read', isStale: false } };
const STALE_READ: NamedEvent = { name: 'reads stale data', event: { kind: 'read', isStale: true } };
const START_ARMING: NamedEvent = { name: 'starts arming', event: { kind: 'startArming' } };
const CAMPAIGN: NamedEvent = { name: 'campaigns', event: input({ kind: 'campaign' }) };
const PEER_LOST: NamedEvent = { name: 'suspects its peer', event: input({ kind: 'peerLost' }) };
const CLOSE_FAILED: NamedEvent = { name: 'gives up closing', event: input({ kind: 'closeFailed' }) };
const WRITE: NamedEvent = {
  name: 'writes',
  event: input({ kind: 'propose', entries: [{ type: 'command', data: new Uint8Array(8) }] }),
};
const SYNCS: Record<DiskQueue, NamedEvent> = {
  term: { name: 'syncs its term', event: { kind: 'sync', queue: 'term' } },
  log: { name: 'syncs its log', event: { kind: 'sync', queue: 'log' } },
};
const IDS = [1n, 2n, 3n];
const SUSPICIONS = IDS.map(leader => ({
  name: `suspects leader ${leader}`,
  event: input({ kind: 'leaderGone', leader }),
}));
const RESIGN = { name: 'resigns', event: input({ kind: 'resign' }) };
const TRANSFERS = IDS.map(target => ({
  name: `transfers to ${target}`,
  event: input({ kind: 'transfer', request: 1, target }),
}));

function changeEvent(wanted: NonNullable<Scenario['changes']>[number]): NamedEvent {
  if (wanted === 'renew') return { name: 'renews', event: input({ kind: 'renew', request: 1 }) };
  const [node, role] = wanted;
  const id = BigInt(node);
  if (role === 'only voter')
    return { name: `hands its vote to ${node}`, event: input({ kind: 'transferVote', target: id }) };
  const change: MembershipChange = { kind: 'assign', id, role };
  return { name: `makes ${node} a ${role}`, event: input({ kind: 'change', request: 1, change }) };
}

/** Lists the steps that are possible in a state. */
class Steps {
  readonly #scenario: Scenario;
  readonly #empty = new Link();
  /** Nodes cache their transitions by the identity of the event. */
  readonly #events = new Map<string, NamedEvent>();
  readonly #deliveries = IDS.map(() => new Map<Message, NamedEvent>());
  readonly #answers = new Map<Store, NamedEvent[]>();
  readonly #slow = { term: new Map<NamedEvent, NamedEvent>(), log: new Map<NamedEvent, NamedEvent>() };
  readonly #changes: readonly NamedEvent[];

  constructor(scenario: Scenario) {
    this.#scenario = scenario;
    this.#changes = (scenario.changes ?? []).map(changeEvent);
  }

  initial(): State {
    const { roles, leases = false, skippedTerms = [], setup, budget } = this.#scenario;
    const configuration = { servers: roles.map((role, i) => ({ ...peerOf(i + 1), role })) };
    const nodes = roles.map((_, i) =>
      NodeState.initial({ node: i + 1, configuration, leases, skippedTerms: skippedTerms[i] ?? 0 }),
    );
    const links = Array.from({ length: roles.length ** 2 }, () => this.#empty);
    const history = nodes.reduce((before, node) => before.after(node), new History());
    const evidence = new EvidenceInFlight();
    let state: State = { nodes, links, store: new Store(), history, evidence, budget: DIGIT ** BUDGETS.length - 1 };
    for (const name of setup) {
      if (name === 'give up commits') state = { ...state, history: state.history.withoutCommits() };
      else state = name === 'settle' ? this.#settle(state) : this.#named(state, name).take();
    }
    return { ...state, budget: pack(budget) };
  }

  of(state: State): Step[] {
    return [...this.#calls(state), ...this.#messages(state), ...state.nodes.flatMap(node => this.#local(state, node))];
  }

  #named(state: State, name: string): Step {
    const steps = this.of(state);
    const step = steps.find(candidate => candidate.name.startsWith(name));
    if (step !== undefined) return step;
    throw new Error(`"${name}" is not among the possible steps: ${steps.map(other => other.name).join('; ')}`);
  }

  #settle(state: State): State {
    const next = this.of({ ...state, budget: 0 }).find(({ name }) => !/suspects|gives up|stale/.test(name));
    return next === undefined ? state : this.#settle({ ...next.take(), budget: state.budget });
  }

  #event(name: string, event: () => Event): NamedEvent {
    return cached(this.#events, name, () => ({ name, event: event() }));
  }

  #linkOf(from: number, to: number): number {
    return (from - 1) * this.#scenario.roles.length + to - 1;
  }

  #calls(state: State): Step[] {
    return [...state.store.calls.values()].flatMap((call: Call): Step[] => {
      const after = changed(state, state.links, state.store.after(call));
      if (!('term' in call))
        return [{ name: `the store takes ${call.kind} ${call.index} from ${call.node}`, take: () => after }];
      const { kind, index, term } = call;
      const event = this.#event(`gets ${kind} ${index} in term ${term}`, () => ({ kind, index, term }));
      return this.#run(after, state.nodes[call.node - 1]!, event, true);
    });
  }

  #messages(state: State): Step[] {
    const steps: Step[] = [];
    for (const { node: from } of state.nodes) {
      for (const receiver of state.nodes) {
        const position = this.#linkOf(from, receiver.node);
        const link = state.links[position]!;
        const [message] = link.messages;
        if (message === undefined) continue;
        const event = this.#delivery(from, message);
        const rest = changed(state, state.links.with(position, link.rest));
        steps.push(...this.#run(rest, receiver, event, true));
        if (!has(state, 'networkFaults')) continue;
        const faulty = spend(rest, 'networkFaults');
        const repeated = changed(faulty, state.links.with(position, link.rest.with(message)));
        steps.push({ name: `the next message from ${from} to ${receiver.node} is lost`, take: () => faulty });
        for (const { name, take } of this.#run(repeated, receiver, event, true)) {
          steps.push({ name: `${name}, which will arrive again`, take });
        }
      }
    }
    return steps;
  }

  #delivery(from: number, message: Message): NamedEvent {
    const byContent = (): NamedEvent =>
      cached(this.#events, describe([from, message]), () => {
        const shown = { ...message, kind: undefined, features: undefined, candidate: undefined };
        const fields = JSON.stringify('entries' in shown ? { ...shown, entries: shown.entries.length } : shown);
        const name = `gets ${message.kind} from ${from} ${fields.replaceAll('"', '')}`;
        return { name, event: input({ kind: 'received', from: { ...peerOf(from), isSameCluster: true }, message }) };
      });
    return cached(this.#deliveries[from - 1]!, message, byContent);
  }

  #local(state: State, node: NodeState): Step[] {
    const steps: Step[] = [];
    const add = (event: NamedEvent, budget?: keyof Budget): void => {
      if (budget === undefined) steps.push(...this.#run(state, node, event));
      else if (has(state, budget)) steps.push(...this.#run(spend(state, budget), node, event));
    };
    for (const queue of node.waitingQueues) add(SYNCS[queue]);
    for (const answer of this.#answersOf(state.store)) add(answer);
    add(PEER_LOST);
    if (this.#scenario.leases !== true) add(TIMEOUT, 'timeouts');
    else if (node.node === 1 && has(state, 'timeouts')) {
      const take = (): State =>
        state.nodes.reduce((before, each) => this.#apply(before, each, TIMEOUT), spend(state, 'timeouts'));
      steps.push({ name: 'time passes', take });
    }
    add(CRASH, 'crashes');
    if (node.log.length > 1) add(LOSE_ENTRY, 'lostEntries');
    if (!node.isLeader) {
      add(CAMPAIGN, 'campaigns');
      for (const event of SUSPICIONS) add(event, 'suspicions');
      return steps;
    }
    add(CLOSE_FAILED);
    add(WRITE, 'writes');
    if (node.mayArm) add(START_ARMING, 'armings');
    const isStale = node.commitIndex < state.history.committed.length;
    if (node.mayRead && !isStale) add(READ, 'reads');
    if (node.mayRead && isStale && !node.hasStaleRead) add(STALE_READ);
    for (const event of TRANSFERS) add(event, 'transfers');
    add(RESIGN, 'resignations');
    for (const event of this.#changes) add(event, 'changes');
    return steps;
  }

  /** A node may read the store at any time. */
  #answersOf(store: Store): NamedEvent[] {
    return cached(this.#answers, store, () =>
      Array.from(store.records, ([index, decision]) =>
        this.#event(`sees decision ${index}: ${decision}`, () => input({ kind: 'witnessAnswered', index, decision })),
      ),
    );
  }

  /** Returns the event as a step, and as steps that leave a write unsynced. Omits an event that has no effect. */
  #run(state: State, node: NodeState, event: NamedEvent, isConsumed = false): Step[] {
    const steps = [{ name: `${node.node} ${event.name}`, take: () => this.#apply(state, node, event) }];
    let written: Iterable<DiskQueue>;
    try {
      const effects = node.after(event);
      if (effects.next === node && effects.sent.length + effects.calls.length === 0 && !isConsumed) return [];
      written = has(state, 'slowWrites') ? effects.written : [];
    } catch {
      // Taking the step throws the error again, with a trace.
      return steps;
    }
    for (const slow of written) {
      const variant = cached(this.#slow[slow], event, () => ({
        ...event,
        name: `${event.name}; its ${slow} is slow`,
        slow,
      }));
      steps.push({
        name: `${node.node} ${variant.name}`,
        take: () => this.#apply(spend(state, 'slowWrites'), node, variant),
      });
    }
    return steps;
  }

  #apply(state: State, node: NodeState, event: NamedEvent): State {
    const { next, sent, calls } = node.after(event);
    const nodes = state.nodes.slice();
    nodes[node.node - 1] = next;
    const links = state.links.slice();
    // A restart breaks the node's connections.
    if (event.event === CRASH.event || event.event === LOSE_ENTRY.event) {
      for (const sender of nodes) links[this.#linkOf(sender.node, node.node)] = this.#empty;
    }
    for (const { to, message } of sent) {
      const position = this.#linkOf(node.node, to);
      links[position] = links[position]!.with(message);
    }
    const store = calls.reduce((before, call) => before.with(call), state.store);
    const history = state.history.after(next);
    for (const other of nodes) {
      if (other === next) continue;
      checkLogMatching(next, other);
      // A new commit must also be in the log of a leader that was elected before it.
      if (history !== state.history) history.after(other);
    }
    return { nodes, links, store, history, evidence: state.evidence.after(nodes, history), budget: state.budget };
  }
}

function keyOf({ nodes, links, store, history, evidence, budget }: State): string {
  const codes = [budget & 0xffff, budget >>> 16, (budget / 2 ** 32) | 0];
  // One character for a small id, two for a large one. The high bit tells them apart.
  const add = (id: number): void => {
    if (id >= 2 ** 15) codes.push(2 ** 15 + (id >>> 15));
    codes.push(id & (2 ** 15 - 1));
  };
  for (const { id } of nodes) add(id);
  for (const { id } of links) add(id);
  add(store.id);
  add(history.id);
  add(evidence.id);
  return String.fromCharCode.apply(undefined, codes);
}

/** A `Set` holds at most 2^24 keys. */
const SHARDS = 16;

export function search(scenario: Scenario): Result {
  const steps = new Steps(scenario);
  const first = steps.initial();
  const seen = Array.from({ length: SHARDS }, () => new Set<string>());
  const isNew = (state: State): boolean => {
    const shard = seen[state.nodes[0]!.id % SHARDS]!;
    return shard.size < shard.add(keyOf(state)).size;
  };
  isNew(first);
  let depth = -1;
  const result = (): Result => ({
    states: seen.reduce((sum, { size }) => sum + size, 0),
    nodeStates: first.nodes.reduce((sum, { count }) => sum + count, 0),
    depth,
  });
  for (let level: [State, Trace | undefined][] = [[first, undefined]]; level.length > 0; depth++) {
    const following: typeof level = [];
    for (const [state, previous] of level) {
      for (const { name, take } of steps.of(state)) {
        try {
          const next = take();
          if (isNew(next)) following.push([next, { name, previous }]);
        } catch (error) {
          const trace = [name];
          for (let step = previous; step !== undefined; step = step.previous) trace.unshift(step.name);
          return { ...result(), violation: { message: messageOf(error), trace } };
        }
      }
    }
    level = following;
  }
  return result();
}
