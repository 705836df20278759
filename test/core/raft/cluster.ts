/**
 * A cluster of Raft cores on a simulated network and disks, driven by one seed: loss, duplication, reordering, partitions,
 * crashes that lose non-durable writes, slow disks, membership changes, snapshots and transfers. Some nodes may behave like C
 * dqlite, and sometimes replace one of ours. They report their last durable entry even if it was not matched, advertise no
 * features, vote as soon as they start, and keep the disrupt-leader flag after a transfer request.
 */

import { SeededRandom } from '../../../src/base/lib/random.ts';
import {
  decodeDemotion,
  encodeConfiguration,
  Raft,
  PROBE_ALL_AFTER_MS,
  type MembershipChange,
  type RaftEntry,
  type LogIndex,
  type RaftInput,
  type InstallSnapshot,
  type RaftMessage,
  type RaftOutput,
  type RaftPeer,
  type RequestId,
  type ServerRole,
  type ServerId,
} from '../../../src/core/raft/index.ts';
import { EventQueue } from '../../../src/base/simulation/event-queue.ts';
import { Checker } from './checker.ts';
import { Disk, type StoredSnapshot, type Write } from './disk.ts';

/** Rules that the host can break on purpose, to test that the checks detect it. */
export type Mutation =
  | 'storedTooEarly'
  | 'readUnconfirmed'
  | 'wipedVoterAnswers'
  | 'strangersAreMembers'
  | 'allCanShrink';

export interface ClusterOptions {
  readonly seed: number;
  readonly voters: number;
  /** Nodes with these ids behave like C dqlite. */
  readonly likeC?: readonly number[];
  /**
   * Whether nodes switch implementations. If not, entries that C-like nodes cannot handle are written while there are no such
   * nodes.
   */
  readonly exchanges?: boolean;
  readonly mutation?: Mutation | undefined;
  /** Whether members prove their membership with a cluster identity. Default: true. */
  readonly hasIdentity?: boolean | undefined;
  /** Another cluster may send to its nodes. */
  readonly meets?: boolean;
  /** The prefix of its nodes' addresses. */
  readonly prefix?: string;
}

export const HEARTBEAT_MS = 50;
export const ELECTION_TIMEOUT_MS = 300;
/** The command byte that indicates that the command shrinks a database. */
const SHRINKS = 4;
/** The later two send the same Raft messages, but only the last one can shrink databases. */
const C_VERSIONS = ['1.11.1', '1.17.3', '1.18.3'] as const;
type CVersion = (typeof C_VERSIONS)[number];
const FROM_MEMBERS: readonly RaftInput['kind'][] = ['received', 'snapshotOffered', 'snapshotReceived'];

interface Process {
  readonly raft: Raft;
  readonly writes: Write[];
  isWriting: boolean;
  isFailed: boolean;
  termWriteEndMs: number;
  readonly state: Map<string, LogIndex>;
  applied: LogIndex;
  isInstalling: boolean;
  readonly proposals: Map<LogIndex, { readonly term: number }>;
  readonly reads: Map<RequestId, { readonly seen: LogIndex; readonly before: LogIndex }>;
  readonly received: Map<LogIndex, StoredSnapshot>;
  /** The snapshot whose data it is waiting for. */
  receiving: InstallSnapshot | undefined;
  /** It has been a candidate since it received a transfer request. */
  isDisruptive: boolean;
  isAnnouncing: boolean;
}

export interface SimulatedNode {
  readonly id: ServerId;
  readonly peer: RaftPeer;
  disk: Disk;
  process: Process | undefined;
  isLikeC: boolean;
  /** The version that it runs while it is like C. */
  readonly cVersion: CVersion;
  /** The earliest time at which it may restart. */
  restMs: number;
  isSlow: boolean;
  /** It gets little CPU time, so its ticks are late. */
  isStarved: boolean;
  /** Its disk is full. */
  isFull: boolean;
  /** Its machine will never start again. */
  isGone: boolean;
  /** It has lost its disk, and does not respond until it is added again. */
  isNew: boolean;
}

/** The node that listens on an address. */
interface Place {
  readonly cluster: Cluster;
  readonly node: SimulatedNode;
}

export class Cluster {
  readonly random: SeededRandom;
  readonly checker: Checker = new Checker();
  readonly nodes: SimulatedNode[] = [];
  /** A digest of all events, to compare two runs. */
  readonly digest: { value: number } = { value: 0 };
  nowMs = 0;
  lossRate = 0;
  duplicationRate = 0;
  maxDelayMs = 10;
  events = 0;
  leaseReads = 0;
  readonly finished: { readonly request: RequestId; readonly error: string | undefined }[] = [];
  /** Addresses of dead nodes that now belong to nodes of other clusters. */
  readonly #given = new Map<string, Place>();
  /** Nodes of other clusters that have sent messages to this one, by address. */
  readonly #strangers = new Map<string, Place>();
  readonly #queue = new EventQueue();
  readonly #options: ClusterOptions;
  /** Nodes in different groups cannot reach each other. */
  #groups = new Map<ServerId, number>();
  /** The node whose outgoing messages are dropped, and the one whose incoming messages are. */
  #mute: ServerId | undefined = undefined;
  #deaf: ServerId | undefined = undefined;
  #lastRequest = 0;
  #lastValue = 0;

  constructor(options: ClusterOptions) {
    this.#options = options;
    this.random = new SeededRandom(options.seed);
    for (let i = 1; i <= options.voters; i++) this.addNode();
    // All nodes have the same first entry, as if the bootstrap node had added the others.
    const servers = this.nodes.map(({ peer }) => ({ ...peer, role: 'voter' as const }));
    for (const { disk } of this.nodes) {
      disk.term = 1;
      disk.write({
        kind: 'append',
        firstIndex: 1,
        entries: [{ term: 1, type: 'change', data: encodeConfiguration({ servers }) }],
      });
    }
    for (const node of this.nodes) this.start(node);
  }

  addNode(): SimulatedNode {
    const id = BigInt(this.nodes.length + 1);
    const peer = { id, address: `${this.#options.prefix ?? 'n'}${id}` };
    const node: SimulatedNode = {
      id,
      peer,
      disk: new Disk(),
      process: undefined,
      isLikeC: this.#options.likeC?.includes(Number(id)) === true,
      // The remainder of the seed by 6 selects the kind of run.
      cVersion: C_VERSIONS[(Math.floor(this.#options.seed / 6) + Number(id)) % C_VERSIONS.length]!,
      restMs: 0,
      isSlow: false,
      isStarved: false,
      isFull: false,
      isGone: false,
      isNew: false,
    };
    this.nodes.push(node);
    return node;
  }

  get running(): SimulatedNode[] {
    return this.nodes.filter(node => node.process !== undefined);
  }

  get exchanges(): boolean {
    return this.#options.exchanges === true;
  }

  get leaders(): SimulatedNode[] {
    return this.running.filter(node => node.process!.raft.role === 'leader');
  }

  /** The leader of the latest term. */
  get leader(): SimulatedNode | undefined {
    return this.leaders.sort((a, b) => b.process!.raft.term - a.process!.raft.term)[0];
  }

  /**
   * Switches the node to the other implementation, with the same directory. A C node would not honor our node's promises, so it
   * starts later.
   */
  exchange(node: SimulatedNode): void {
    this.crash(node);
    if (!node.isLikeC) node.restMs = this.nowMs + ELECTION_TIMEOUT_MS;
    node.isLikeC = !node.isLikeC;
  }

  /** Stops a node permanently, and routes its messages to a node of another cluster. */
  give(node: SimulatedNode, place: Place): void {
    this.crash(node);
    node.isGone = true;
    this.#given.set(node.peer.address, place);
  }

  start(node: SimulatedNode): void {
    if (node.isGone) return;
    if (node.restMs > this.nowMs) {
      this.after(node.restMs - this.nowMs, () => {
        if (node.process === undefined) this.start(node);
      });
      return;
    }
    const raft = new Raft(
      {
        ...node.peer,
        seed: this.random.uint32(),
        heartbeatMs: HEARTBEAT_MS,
        electionTimeoutMs: ELECTION_TIMEOUT_MS,
        leases: this.#usesLeases(node),
        // Its earlier runs had the same setting.
        mayOweLease: this.#usesLeases(node),
        installSnapshotTimeoutMs: 1000,
        maxBatchBytes: 32,
        maxInflightBytes: 128,
        maxCacheBytes: 64,
      },
      node.disk.load(),
    );
    const { snapshot } = node.disk;
    const process: Process = {
      raft,
      writes: [],
      isWriting: false,
      isFailed: false,
      termWriteEndMs: 0,
      state: new Map(snapshot?.state),
      applied: snapshot?.info.index ?? 0,
      isInstalling: false,
      proposals: new Map(),
      reads: new Map(),
      received: new Map(),
      receiving: undefined,
      isDisruptive: false,
      isAnnouncing: false,
    };
    node.process = process;
    this.checker.restarted(raft);
    // A C-like node starts as if it had been up long enough to vote.
    this.input(node, { kind: 'start' }, node.isLikeC ? -ELECTION_TIMEOUT_MS : 0);
    // Every second node serves local reads.
    if (node.id % 2n === 0n) this.input(node, { kind: 'wantCommits', isWanted: true });
    const tick = (): void => {
      if (node.process !== process) return;
      this.input(node, { kind: 'tick' });
      this.after(HEARTBEAT_MS * (node.isStarved ? 1 + this.random.below(6) : 1), tick);
    };
    this.after(this.random.below(HEARTBEAT_MS) + 1, tick);
  }

  /** Kills the process. Non-durable data is lost, except for part of the write in progress. */
  crash(node: SimulatedNode): void {
    const { process } = node;
    if (process === undefined) return;
    node.process = undefined;
    if (process.isWriting) node.disk.tear(process.writes[0]!, this.random);
    for (const other of this.running) {
      if (this.random.chance(0.7)) this.input(other, { kind: 'unreachable', peer: node.id });
    }
  }

  /** Kills the process and erases its disk. */
  wipe(node: SimulatedNode): void {
    this.crash(node);
    node.disk = new Disk();
    node.isNew = this.#options.mutation !== 'wipedVoterAnswers';
  }

  partition(): void {
    this.#groups = new Map(this.nodes.map(({ id }) => [id, this.random.below(2)]));
  }

  freeDisk(node: SimulatedNode): void {
    if (!node.isFull) return;
    node.isFull = false;
    if (node.process?.isFailed !== true) return;
    node.process.isFailed = false;
    this.input(node, { kind: 'storeRecovered' });
  }

  /** Partitions one node from the others. */
  isolate(node: SimulatedNode): void {
    this.#groups = new Map(this.nodes.map(({ id }) => [id, id === node.id ? 1 : 0]));
  }

  /** Partitions one node from the others in one direction. */
  silence(node: SimulatedNode): void {
    if (this.random.chance(0.5)) this.#mute = node.id;
    else this.#deaf = node.id;
  }

  reconnect(): void {
    this.#groups.clear();
    this.#mute = undefined;
    this.#deaf = undefined;
  }

  heal(): void {
    this.reconnect();
    this.lossRate = 0;
    this.duplicationRate = 0;
    this.maxDelayMs = 10;
    for (const node of this.nodes) {
      node.isSlow = false;
      node.isStarved = false;
      this.freeDisk(node);
      if (node.process === undefined) this.start(node);
    }
  }

  run(durationMs: number, until: () => boolean = () => false): boolean {
    const endMs = this.nowMs + durationMs;
    for (;;) {
      if (until()) return true;
      const next = this.#queue.peek();
      if (next === undefined || next.timeMs > endMs) break;
      this.nowMs = next.timeMs;
      this.#queue.take();
      next.run!();
      if (++this.events % 64 === 0) this.checker.logs(this.running.map(({ process }) => process!.raft));
    }
    this.nowMs = endMs;
    return until();
  }

  after(ms: number, work: () => void): void {
    this.#queue.add(this.nowMs + ms, work);
  }

  write(node: SimulatedNode): LogIndex | undefined {
    const process = node.process;
    if (process === undefined || !process.raft.canPropose) return undefined;
    const data = new Uint8Array(8 * (1 + this.random.below(3)));
    new DataView(data.buffer).setUint32(0, ++this.#lastValue);
    const shrinks =
      !this.exchanges && !node.isLikeC && !process.raft.capabilities.hasLegacyMembers && this.random.chance(0.1);
    if (shrinks) data[SHRINKS] = 1;
    this.input(node, { kind: 'propose', entries: [{ type: 'command', data, shrinks }] });
    const index = process.raft.log.lastIndex;
    process.proposals.set(index, { term: process.raft.term });
    return index;
  }

  read(node: SimulatedNode): void {
    const { process } = node;
    if (process === undefined) return;
    const { raft, applied } = process;
    if (raft.barrierIndex === undefined || applied < raft.barrierIndex) return;
    const before = this.checker.observed;
    if (this.#options.mutation === 'readUnconfirmed' || raft.hasLease(this.nowMs)) {
      if (!raft.isOnlyVoter) this.leaseReads++;
      this.checker.read(node.id, applied, before);
      return;
    }
    const request = ++this.#lastRequest;
    process.reads.set(request, { seen: applied, before });
    this.input(node, { kind: 'read', request });
    const hurry = (): void => {
      if (node.process !== process || !process.reads.has(request)) return;
      this.input(node, { kind: 'hurry' });
      this.after(PROBE_ALL_AFTER_MS, hurry);
    };
    this.after(PROBE_ALL_AFTER_MS, hurry);
  }

  change(node: SimulatedNode, change: MembershipChange): RequestId {
    const request = ++this.#lastRequest;
    this.input(node, { kind: 'change', request, change });
    return request;
  }

  /** Some nodes run without leases. They may suspect that the leader is down. */
  #usesLeases({ id, isLikeC }: SimulatedNode): boolean {
    return !isLikeC && (this.#options.seed + Number(id)) % 4 !== 0;
  }

  /** Makes a node suspect, correctly or not, that its leader is down, so that it soon requests votes. */
  missLeader(node: SimulatedNode): void {
    const leader = node.process?.raft.leader;
    if (leader === undefined) return;
    this.input(node, { kind: 'leaderGone', leader: leader.id });
    this.after(this.random.below(50), () => this.input(node, { kind: 'campaign' }));
  }

  transfer(node: SimulatedNode, target: ServerId): RequestId {
    const request = ++this.#lastRequest;
    this.input(node, { kind: 'transfer', request, target });
    return request;
  }

  snapshot(node: SimulatedNode): void {
    const { process } = node;
    if (process === undefined || process.isInstalling) return;
    const { raft, applied, state } = process;
    const term = raft.log.termAt(applied);
    if (applied === 0 || applied <= (node.disk.snapshot?.info.index ?? 0) || term === undefined) return;
    // An applied configuration is the committed one, or an older one that the next snapshot replaces.
    const configuration = raft.committedConfiguration;
    const info = { index: applied, term, configuration, configurationIndex: raft.committedConfigurationIndex };
    if (info.configurationIndex > applied) return;
    node.disk.keepSnapshot({ info, state: new Map(state) }, this.random.below(6));
    this.input(node, { kind: 'snapshotTaken', snapshot: info, firstIndex: node.disk.firstIndex });
  }

  setRole(leader: SimulatedNode, id: ServerId, role: ServerRole): RequestId {
    return this.change(leader, { kind: 'assign', id, role });
  }

  input(node: SimulatedNode, input: RaftInput, shiftMs = 0): void {
    const { process } = node;
    if (process === undefined || (node.isNew && FROM_MEMBERS.includes(input.kind))) return;
    const outputs = process.raft.step(input, this.nowMs + shiftMs);
    const isAsked = input.kind === 'received' && input.message.kind === 'timeoutNow';
    if (isAsked || process.raft.role !== 'candidate') process.isDisruptive = process.raft.role === 'candidate';
    this.digest.value =
      (Math.imul(this.digest.value, 31) + Number(node.id) + outputs.length * 7 + process.raft.log.lastIndex) | 0;
    this.checker.stepped(process.raft);
    for (const output of outputs) this.#execute(node, process, output);
    if (process.isAnnouncing || !process.raft.hasUnannouncedCommit) return;
    process.isAnnouncing = true;
    const index = process.raft.commitIndex;
    this.after(1, () => {
      process.isAnnouncing = false;
      if (node.process === process) this.input(node, { kind: 'announce', index });
    });
  }

  #execute(node: SimulatedNode, process: Process, output: RaftOutput): void {
    switch (output.kind) {
      case 'storeTerm':
        this.#storeTerm(node, process, output.term, output.votedFor);
        return;
      case 'append':
        if (!canShrink(node)) this.checker.old(node.id, output.entries.filter(shrinks).length);
        if (this.#options.mutation === 'storedTooEarly') {
          const index = output.firstIndex + output.entries.length - 1;
          this.after(0, () => {
            if (node.process === process)
              this.input(node, { kind: 'stored', index: Math.min(index, process.raft.log.lastIndex) });
          });
        }
        this.#enqueue(node, process, output);
        return;
      case 'truncate':
        this.#enqueue(node, process, output);
        return;
      case 'commit':
        this.#apply(node, process);
        return;
      case 'send':
        this.#send(node, output.to, output.message);
        return;
      case 'readMembers':
        this.#readMembers(node, output.from);
        return;
      case 'probeShrinking':
        this.#probeShrinking(node, output.peer, output.probe);
        return;
      case 'readEntries': {
        const { peer, firstIndex, lastIndex, maxBytes } = output;
        this.after(1 + this.random.below(5), () => {
          if (node.process !== process) return;
          const entries = node.disk.read(firstIndex, lastIndex, maxBytes);
          this.input(node, { kind: 'entriesRead', peer, firstIndex, entries });
        });
        return;
      }
      case 'takeSnapshot':
        this.after(this.random.below(200), () => {
          if (node.process === process && process.applied >= output.index) this.snapshot(node);
        });
        return;
      case 'sendSnapshot':
        this.#sendSnapshot(node, output.to, output.message);
        return;
      case 'receiveSnapshot':
        process.receiving = output.message;
        return;
      case 'discardSnapshot':
        return;
      case 'installSnapshot': {
        process.isInstalling = true;
        const snapshot = process.received.get(output.snapshot.index)!;
        this.#enqueue(node, process, { kind: 'install', snapshot });
        return;
      }
      case 'finished':
        this.finished.push(output);
        return;
      case 'readFinished': {
        const read = process.reads.get(output.request);
        process.reads.delete(output.request);
        if (read !== undefined && output.confirmed) this.checker.read(node.id, read.seen, read.before);
        return;
      }
      case 'lostEntries':
      case 'witnessRequest':
        return;
      case 'violation':
        if (this.#options.meets === true) return;
        throw new Error(`${node.id}: ${output.peer} broke the protocol: ${output.reason}`);
      case 'roleChanged':
        if (output.role !== 'leader') process.proposals.clear();
        return;
      case 'leaderChanged':
      case 'configurationChanged':
        return;
    }
  }

  #diskMs(node: SimulatedNode): number {
    return 0.5 + this.random.float() * (node.isSlow ? 250 : 8);
  }

  #storeTerm(node: SimulatedNode, process: Process, term: number, votedFor: ServerId | undefined): void {
    // These writes complete in order.
    process.termWriteEndMs = Math.max(process.termWriteEndMs, this.nowMs + this.#diskMs(node));
    this.after(process.termWriteEndMs - this.nowMs, () => {
      if (node.process !== process) return;
      node.disk.term = term;
      node.disk.votedFor = votedFor;
      this.input(node, { kind: 'termStored' });
    });
  }

  #enqueue(node: SimulatedNode, process: Process, write: Write): void {
    process.writes.push(write);
    this.#work(node, process);
  }

  #work(node: SimulatedNode, process: Process): void {
    const write = process.writes[0];
    if (process.isWriting || write === undefined) return;
    process.isWriting = true;
    this.after(this.#diskMs(node), () => {
      if (node.process !== process) return;
      process.isWriting = false;
      process.writes.shift();
      if (write.kind === 'append' && node.isFull) {
        // The queued appends fail too.
        process.writes.splice(0, Infinity, ...process.writes.filter(({ kind }) => kind !== 'append'));
        process.isFailed = true;
        this.input(node, { kind: 'storeFailed' });
        this.#work(node, process);
        return;
      }
      node.disk.write(write);
      switch (write.kind) {
        case 'append':
          this.input(node, { kind: 'stored', index: write.firstIndex + write.entries.length - 1 });
          break;
        case 'truncate':
          this.input(node, { kind: 'truncated' });
          break;
        case 'install':
          process.isInstalling = false;
          process.applied = write.snapshot.info.index;
          process.state.clear();
          for (const [key, index] of write.snapshot.state) process.state.set(key, index);
          this.input(node, { kind: 'snapshotInstalled' });
          break;
      }
      this.#apply(node, process);
      this.#work(node, process);
    });
  }

  #apply(node: SimulatedNode, process: Process): void {
    const { raft } = process;
    while (!process.isInstalling && process.applied < raft.commitIndex) {
      const index = process.applied + 1;
      const entry = raft.log.entryAt(index) ?? node.disk.read(index, index, 1)[0];
      if (entry === undefined) throw new Error(`${node.id}: committed entry ${index} is nowhere`);
      this.checker.applied(node.id, index, entry);
      if (entry.type === 'command') process.state.set(String(entry.data[3]! % 4), index);
      process.applied = index;
      if (shrinks(entry)) this.input(node, { kind: 'shrunk', index });
      const server = entry.type === 'barrier' ? decodeDemotion(entry.data) : undefined;
      if (server !== undefined) this.input(node, { kind: 'demoted', server, index });
      const proposal = process.proposals.get(index);
      process.proposals.delete(index);
      if (proposal?.term === entry.term && raft.role === 'leader') this.checker.acknowledged(index);
    }
    while (raft.evictOldestData(process.applied) !== undefined);
  }

  #isCut(a: ServerId, b: ServerId): boolean {
    return a === this.#mute || b === this.#deaf || this.#groups.get(a) !== this.#groups.get(b);
  }

  /** C dqlite has no cluster identity, and the core relies on that to recognize a previous leader's version. */
  #sendsIdentity(node: SimulatedNode): boolean {
    return this.#options.hasIdentity !== false && !node.isLikeC;
  }

  #send(node: SimulatedNode, to: RaftPeer, sent: Exclude<RaftMessage, InstallSnapshot>): void {
    const message = node.isLikeC ? asC(sent, node) : sent;
    const place = this.#placeOf(to);
    if (place === undefined) return;
    const { cluster, node: target } = place;
    const isSameCluster =
      cluster === this ? this.#sendsIdentity(node) : this.#options.mutation === 'strangersAreMembers';
    if (cluster !== this) cluster.#strangers.set(node.peer.address, { cluster: this, node });
    const from = { ...node.peer, isSameCluster };
    // C's responses do not identify their request, so messages must not be duplicated, as with TCP.
    const isExact = !node.isLikeC && !target.isLikeC;
    const copies = isExact && this.random.chance(this.duplicationRate) ? 2 : 1;
    for (let i = 0; i < copies; i++) {
      if (this.#isCut(node.id, to.id) || this.random.chance(this.lossRate)) continue;
      cluster.after(0.5 + this.random.float() * this.maxDelayMs, () => {
        if (this.#isCut(node.id, to.id)) return;
        if (target.isLikeC && target.process !== undefined && message.kind === 'appendEntries')
          cluster.checker.arrivesAtC(target.process.raft, message);
        cluster.input(target, { kind: 'received', from, message });
      });
    }
  }

  /** Asks a peer for its members, as a client does. */
  #readMembers(node: SimulatedNode, from: RaftPeer): void {
    const { process } = node;
    const place = this.#placeOf(from) ?? this.#strangers.get(from.address);
    this.after(1 + this.random.below(2 * this.maxDelayMs), () => {
      const asked = place?.node.process;
      if (asked === undefined || node.process !== process || this.#isCut(node.id, from.id)) return;
      // Without an identity, a node needs an operator once all members that it knows have left. Listing those too replaces that step.
      const listsFormerMembers = place!.cluster === this && place!.node.isLikeC;
      const servers = listsFormerMembers
        ? this.nodes.map(({ peer }) => peer)
        : asked.raft.committedConfiguration.servers;
      this.input(node, { kind: 'membersRead', from, servers });
    });
  }

  #probeShrinking(node: SimulatedNode, peer: RaftPeer, probe: number): void {
    const { process } = node;
    const asked = this.#placeOf(peer)?.node;
    const isLost = asked?.process === undefined || this.#isCut(node.id, peer.id) || this.random.chance(this.lossRate);
    const result = isLost ? undefined : canShrink(asked) || this.#options.mutation === 'allCanShrink';
    this.after(isLost ? ELECTION_TIMEOUT_MS : 1 + this.random.below(4 * this.maxDelayMs), () => {
      if (node.process === process)
        this.input(node, { kind: 'shrinkingProbed', peer: peer.id, probe, canShrink: result });
    });
  }

  /** Returns undefined if no node has this address. */
  #placeOf({ address }: RaftPeer): Place | undefined {
    const node = this.nodes.find(({ peer }) => peer.address === address);
    return this.#given.get(address) ?? (node === undefined ? undefined : { cluster: this, node });
  }

  #sendSnapshot(node: SimulatedNode, to: RaftPeer, message: InstallSnapshot): void {
    const place = this.#placeOf(to);
    const stored = node.disk.snapshot!;
    if (place === undefined || stored.info.index !== message.lastIndex) {
      this.after(1, () => this.input(node, { kind: 'snapshotNotSent', peer: to.id }));
      return;
    }
    const { process } = node;
    const { cluster, node: target } = place;
    const isLost = this.#isCut(node.id, to.id) || this.random.chance(this.lossRate);
    const headerMs = 1 + this.random.below(this.maxDelayMs);
    if (!isLost) {
      const from = { ...node.peer, isSameCluster: cluster === this && this.#sendsIdentity(node) };
      cluster.after(headerMs, () => cluster.input(target, { kind: 'snapshotOffered', from, message }));
      cluster.after(headerMs + 20 + this.random.below(100), () => {
        const receiver = target.process;
        if (receiver?.receiving !== message) return;
        receiver.receiving = undefined;
        if (node.process !== process || this.#isCut(node.id, to.id)) {
          cluster.input(target, { kind: 'snapshotNotReceived', from: node.peer, message });
          return;
        }
        receiver.received.set(message.lastIndex, stored);
        cluster.input(target, { kind: 'snapshotReceived', from: node.peer, message });
      });
    }
    this.after(headerMs + 15, () => {
      if (node.process === process)
        this.input(node, { kind: isLost ? 'snapshotNotSent' : 'snapshotSent', peer: to.id });
    });
  }
}

function canShrink({ isLikeC, cVersion }: SimulatedNode): boolean {
  return !isLikeC || cVersion === '1.18.3';
}

function shrinks({ type, data }: RaftEntry): boolean {
  return type === 'command' && data[SHRINKS] === 1;
}

/**
 * Returns the message that C dqlite would send: no features, the last durable index, and the disrupt-leader flag if it ever got
 * a transfer request.
 */
function asC(
  message: Exclude<RaftMessage, InstallSnapshot>,
  node: SimulatedNode,
): Exclude<RaftMessage, InstallSnapshot> {
  const { raft, isDisruptive } = node.process!;
  const features = node.cVersion === '1.11.1' ? undefined : 0n;
  if (message.kind === 'requestVote') return { ...message, disruptLeader: isDisruptive };
  if (message.kind === 'readProbeResult') return { ...message, features };
  if (message.kind !== 'appendEntriesResult') return message;
  const lastIndex = message.rejected === 0 ? raft.storedIndex : message.lastIndex;
  return { ...message, features, lastIndex };
}
