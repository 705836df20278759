/**
 * The loop around the consensus core: passes messages, results of writes and ticks to the core, and carries out the
 * core's outputs. `core/raft/types.ts` lists what the core requires of the loop.
 *
 * The loop calls these parts: `applier.ts` applies committed entries, `log-writer.ts` writes the log,
 * `write-recovery.ts` handles a disk that rejects writes, `snapshots.ts` takes snapshots, `incoming-snapshots.ts`
 * receives them, `page-maintenance.ts` maintains the page file, `catch-up.ts` serves members that are behind, and
 * `raft-requests.ts` keeps requests to the core until they are finished. `disk-monitor.ts` watches the disk, `step-down.ts`
 * makes an unfit leader give way, `space-budget.ts` keeps the disk from filling up, `eraser.ts` removes erased databases from the
 * files, and `witness/` drives failover between two voters.
 */

import type { BackgroundTasks } from '../../base/host/index.ts';
import type { Clock, Connection, Host, Logger, Random, Timer } from '../../base/host/types.ts';
import { assert } from '../../base/lib/assert.ts';
import { ErasureRequests, leadershipLost } from '../engine/index.ts';
import type { Engine, LeadershipCallback, ProposedCommand, Replicator } from '../engine/index.ts';
import type { Log, ReceivedSnapshot } from '../log/index.ts';
import type { SpaceDemand } from '../pages/index.ts';
import { PeerWarnings, type PeerInbound, type Peers, type SnapshotReceiver } from '../peers/index.ts';
import {
  findServer,
  voters,
  type AppendEntries,
  type MembershipChange,
  type Configuration,
  type RaftEntry,
  type LogIndex,
  type RaftInput,
  type InstallSnapshot,
  type RaftMessage,
  type RaftOutput,
  type RaftPeer,
  type Raft,
  type RaftRole,
  type PeerSender,
  type ServerId,
  type StepDownReason,
  type Term,
} from '../raft/index.ts';
import type { Finding } from '../../base/lib/finding.ts';
import { Queue } from '../../base/lib/queue.ts';
import type { ReadEvidence } from '../../protocol/wire/index.ts';
import { CommitAnnouncer } from './announcements.ts';
import { Applier } from './applier.ts';
import { readOldEntries, sendSnapshot } from './catch-up.ts';
import type { ClusterIdentity } from './cluster-identity.ts';
import { DiskMonitor, type DiskMonitorOptions } from './disk-monitor.ts';
import { Eraser } from './eraser.ts';
import type { RaftLoop } from './raft-loop.ts';
import { RaftRequests, type FinishCallback } from './raft-requests.ts';
import type { FollowerMonitor } from './followers.ts';
import { FileMonitor } from './file-monitor.ts';
import type { IdFile } from './id-file.ts';
import { IncomingSnapshots } from './incoming-snapshots.ts';
import { MemberLookups, type ReadMembers } from './member-lookups.ts';
import { LeaderMonitor } from './leader-monitor.ts';
import { LogWriter } from './log-writer.ts';
import { PageMaintenance } from './page-maintenance.ts';
import { SnapshotManager, type SnapshotOptions } from './snapshots.ts';
import { BlockingPolicy, type ThreadUse } from './blocking-policy.ts';
import { SpaceAdmission } from './space-admission.ts';
import { SpaceBudget } from './space-budget.ts';
import { StarvationDetector } from './starvation.ts';
import { StepDownMonitor } from './step-down.ts';
import type { WitnessOptions } from './witness/context.ts';
import { WitnessDriver } from './witness/driver.ts';
import { WriteRecovery } from './write-recovery.ts';

export interface ReplicaOptions extends SnapshotOptions, DiskMonitorOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly tasks: BackgroundTasks;
  readonly heartbeatMs: number;
  readonly electionTimeoutMs: number;
  /** Creates the connections to the other members, which call back into `received` and the related methods. */
  readonly peers: (replica: Replica) => Peers;
  readonly identity: ClusterIdentity;
  readonly idFile: IdFile;
  readonly witness: WitnessOptions;
  /** Watches the other members while this node leads. */
  readonly followers: FollowerMonitor;
  /** A member that has been silent for less than this may be only restarting. */
  readonly replaceAfterMs: number;
  /** Used to generate an identity for a cluster that has none. */
  readonly random: Random;
  /** Checks whether an address accepts connections. See `Host.accepts`. */
  readonly accepts: Host['accepts'];
  /** Resolves with the members of a server's cluster, as that server knows them. Never rejects. */
  readonly readMembers: ReadMembers;
  /** Resolves with whether a C server can shrink databases, or with undefined if it does not respond. */
  readonly probeShrinking: (address: string) => Promise<boolean | undefined>;
  readonly threadUse: ThreadUse;
  /**
   * Whether this node belongs to no cluster yet. A new node answers no member until it is admitted, because its address, and
   * possibly its id, may still belong to a voter that lost its data. A leader that counted its responses could commit entries and
   * confirm reads without a real majority.
   */
  readonly isNew: boolean;
  /** Writes all buffered messages to the network immediately, because other members are waiting for them. */
  readonly flush: () => void;
  readonly onEvent: (event: ReplicaEvent) => void;
  /** Called with an error after which the node must stop. */
  readonly failed: (error: unknown) => void;
}

export type ReplicaEvent =
  | { readonly kind: 'role'; readonly role: RaftRole; readonly term: Term }
  | { readonly kind: 'leader'; readonly leader: RaftPeer | undefined }
  | { readonly kind: 'configuration'; readonly configuration: Configuration };

export class Replica implements Replicator, RaftLoop {
  readonly raft: Raft;
  readonly log: Log;
  readonly engine: Engine;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly tasks: BackgroundTasks;
  readonly witness: WitnessDriver;
  readonly disk: DiskMonitor;
  readonly admission: SpaceAdmission;
  readonly eraser: Eraser;
  readonly erasureRequests: ErasureRequests;
  readonly #options: ReplicaOptions;
  readonly #peers: Peers;
  readonly #writer: LogWriter;
  readonly #incomingSnapshots: IncomingSnapshots;
  readonly #memberLookups: MemberLookups;
  readonly #applier: Applier;
  readonly #snapshots: SnapshotManager;
  readonly #space: SpaceBudget;
  readonly #writeRecovery: WriteRecovery;
  readonly #pageMaintenance: PageMaintenance | undefined;
  readonly #fileMonitor: FileMonitor;
  /** Outputs of the core that are not carried out yet. Each one is carried out completely before the next. */
  readonly #outputs = new Queue<RaftOutput>();
  #isExecuting = false;
  /** The capabilities that were last passed to the engine. */
  #capabilities: Raft['capabilities'] | undefined = undefined;
  readonly #requests: RaftRequests;
  readonly #announcer: CommitAnnouncer = new CommitAnnouncer(this);
  #ticker: Timer | undefined = undefined;
  readonly #blocking: BlockingPolicy;
  readonly #starvation: StarvationDetector;
  readonly #stepDown: StepDownMonitor;
  readonly #warnings: PeerWarnings;
  readonly #leaderMonitor: LeaderMonitor;
  #isStopped = false;
  /** Whether an error may have left the databases inconsistent. If so, no snapshot is taken of them. */
  #hasFailed = false;
  #isNew: boolean;
  /** The first of the entries that this node last removed because the only voter did not have them, and the monotonic time. */
  lastRemoval: { readonly from: LogIndex; readonly ms: number } | undefined = undefined;
  /** Returns the first entry that the log must keep for the archive of the cluster. */
  firstIndexForArchive: () => LogIndex | undefined = () => undefined;
  pollArchive: (index: LogIndex) => boolean = () => true;
  readonly #appliedListeners = new Set<(index: LogIndex) => void>();

  constructor(raft: Raft, log: Log, engine: Engine, options: ReplicaOptions) {
    this.raft = raft;
    this.log = log;
    this.engine = engine;
    this.clock = options.clock;
    this.logger = options.logger;
    this.tasks = options.tasks;
    this.#options = options;
    this.#blocking = new BlockingPolicy(options.threadUse);
    this.#starvation = new StarvationDetector(options.electionTimeoutMs);
    this.#requests = new RaftRequests(this, options.electionTimeoutMs);
    this.#warnings = new PeerWarnings(options.clock, options.logger);
    this.#isNew = options.isNew;
    this.#leaderMonitor = new LeaderMonitor(this, options);
    this.witness = new WitnessDriver(this, { ...options, ...options.witness });
    this.#peers = options.peers(this);
    options.identity.onChange = () => this.#peers.clusterChanged();
    this.#applier = new Applier(this, options.identity, log.snapshot?.index ?? 0, {
      incompatibleEntryApplied: (index, obstacle) => {
        this.#snapshots.incompatibleEntryApplied(index);
        if (obstacle === 'shrink') this.step({ kind: 'shrunk', index });
      },
      slotUnreadable: async slot => (await this.#pageMaintenance?.markTableLost(slot)) === true,
      transactionsComplete: () => this.#snapshots.takeIfDue(),
      caughtUp: () => {
        this.#snapshots.takeIfDue();
        for (const listener of this.#appliedListeners) listener(this.#applier.lastIndex);
      },
    });
    this.#writeRecovery = new WriteRecovery(this, this.#applier);
    this.#writer = this.#createWriter();
    this.#snapshots = new SnapshotManager(this, this.#applier, this.#writer, options);
    this.#pageMaintenance =
      log.pages && new PageMaintenance(this, log.pages, { requestSnapshots: () => this.#snapshots.replaceAll() });
    this.#space = new SpaceBudget(this, this.#snapshots, options.electionTimeoutMs);
    this.#snapshots.space = this.#space;
    this.admission = new SpaceAdmission(this, this.#space, options.electionTimeoutMs);
    this.disk = new DiskMonitor(this, options, this.#space, {
      log: () => this.#writeRecovery.error,
      snapshots: () => this.#snapshots.persistentError,
    });
    this.#stepDown = new StepDownMonitor(this, options.followers, options.electionTimeoutMs);
    this.#fileMonitor = new FileMonitor(this);
    this.#incomingSnapshots = new IncomingSnapshots(this, this.#warnings);
    this.#memberLookups = new MemberLookups(this, options.readMembers);
    this.erasureRequests = new ErasureRequests(engine, () => this.appliedIndex);
    this.eraser = this.#createEraser();
  }

  #createWriter(): LogWriter {
    return new LogWriter(
      this.log,
      {
        stored: (entries, last) => this.guard(() => this.#onEntriesStored(entries, last)),
        truncated: () => this.guardedStep({ kind: 'truncated' }),
        installed: received =>
          this.guard(() => this.#snapshots.restore(received, () => this.#onSnapshotLoaded(received))),
        appendFailed: error => this.guard(() => this.#writeRecovery.appendFailed(error)),
        failed: error => this.fail(error),
      },
      () => this.#mayBlock(),
      () => this.#writeRecovery.waitBeforeRetry(),
      this.engine,
    );
  }

  #createEraser(): Eraser {
    return new Eraser(this, {
      applier: this.#applier,
      snapshots: this.#snapshots,
      incomingSnapshots: this.#incomingSnapshots,
      pageMaintenance: this.#pageMaintenance,
      followers: this.#options.followers,
      replaceAfterMs: this.#options.replaceAfterMs,
      idFile: this.#options.idFile,
    });
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  start(): void {
    const isHeld = this.witness.needsStalenessCheck;
    this.step({ kind: 'start', isHeld });
    if (this.witness.hasWitnessSetting) this.step({ kind: 'witnessUsed' });
    // A sole voter that is still a follower waits an election timeout before it leads (`Election.leadIfOnlyVoter`). Report
    // the election as won already, so that requests and startup wait for it instead of failing.
    if (this.raft.isOnlyVoter && this.raft.role === 'follower' && !isHeld) this.engine.electionWon();
    this.#leaderMonitor.start();
    this.#space.tick();
    this.witness.tick();
    this.#scheduleTick();
  }

  /** The last entry that was applied to the databases. */
  get appliedIndex(): LogIndex {
    return this.#applier.lastIndex;
  }

  /** Calls `listener` whenever all committed entries have been applied, until the returned function is called. */
  whenApplied(listener: (index: LogIndex) => void): () => void {
    this.#appliedListeners.add(listener);
    return () => this.#appliedListeners.delete(listener);
  }

  /** Requests a snapshot that covers the entry at `index`. It is taken as soon as possible. */
  requestSnapshot(index: LogIndex): void {
    this.#snapshots.requestSnapshot(index);
  }

  get hasSlowLink(): boolean {
    return this.#stepDown.hasSlowLink;
  }

  /** A description of the damage to this node's page file, with the remedy; undefined if there is no damage. */
  get pageDamage(): string | undefined {
    return this.#pageMaintenance?.damage;
  }

  /** The current problems with the data directory, for health reports. */
  get storageFindings(): Finding[] {
    return [this.disk, this.admission, this.#fileMonitor, this.#incomingSnapshots, this.eraser].flatMap(
      ({ findings }) => findings,
    );
  }

  get receivedSnapshotBytes(): number {
    return this.#incomingSnapshots.receivedBytes;
  }

  get deltaMetrics(): Peers['deltaMetrics'] {
    return this.#peers.deltaMetrics;
  }

  /** Whether this node belongs to no cluster yet. */
  get isNew(): boolean {
    return this.#isNew;
  }

  get identity(): ClusterIdentity {
    return this.#options.identity;
  }

  /** Must be called when this node has become a member, or bootstraps a cluster. */
  markAdmitted(): void {
    this.#isNew = false;
  }

  /** Makes this node the only member of a new cluster. */
  bootstrap(): void {
    this.markAdmitted();
    this.step({ kind: 'found' });
  }

  /** Bootstraps a cluster from a snapshot that has term 1 and this node as its only member. A failure stops the node. */
  bootstrapWith(staged: ReceivedSnapshot): void {
    this.#applier.pause();
    this.#writer.install(staged);
  }

  #onSnapshotLoaded({ snapshot }: ReceivedSnapshot): void {
    // A new node accepts no snapshot from its peers, so this snapshot came from `bootstrapWith`.
    if (this.#isNew) {
      this.markAdmitted();
      return this.step({ kind: 'found', snapshot });
    }
    this.logger.info({ index: snapshot.index }, 'installed a snapshot from another node');
    this.#pageMaintenance?.dataReplaced();
    this.step({ kind: 'snapshotInstalled' });
  }

  // --- For the engine -------------------------------------------------------------------------------------------

  get canPropose(): boolean {
    return this.raft.canPropose && !this.#isStopped;
  }

  propose(commands: readonly ProposedCommand[]): LogIndex {
    const first = this.raft.log.lastIndex + 1;
    this.step({ kind: 'propose', entries: commands.map(command => ({ type: 'command', ...command })) });
    assert(this.raft.log.lastIndex === first + commands.length - 1, 'a proposal was refused');
    return first;
  }

  spaceRejection(demand: SpaceDemand): string | undefined {
    return this.admission.rejection(demand);
  }

  hasLease(): boolean {
    return this.raft.hasLease(this.clock.monotonicMs());
  }

  acceptsEvidence(evidence: ReadEvidence): boolean {
    return evidence.cluster === this.identity.id && !this.#isStopped && this.raft.acceptsEvidence(evidence);
  }

  confirmLeadership(confirmed: LeadershipCallback): void {
    this.#requests.confirmLeadership(confirmed);
  }

  confirmDuring(read: () => void): void {
    this.#requests.confirmDuring(read);
  }

  // --- For clients ----------------------------------------------------------------------------------------------

  changeMembership(change: MembershipChange, finished: FinishCallback): void {
    this.#requests.changeMembership(change, finished);
  }

  /** Appends the latest configuration again, which gives it a new key in the witness. */
  renewConfiguration(finished: FinishCallback): void {
    this.#requests.renewConfiguration(finished);
  }

  discardBacklogs(): void {
    this.#peers.discardBacklogs();
  }

  /** Transfers leadership to `target`. If `target` is 0, the core chooses a voter. */
  transferLeadership(target: ServerId, finished: FinishCallback, reason: StepDownReason = 'requested'): void {
    this.#requests.transferLeadership(target, finished, reason);
  }

  /** Resolves with this node's evidence for the reads that have already begun (design rules, "Read evidence"). Never rejects. */
  async readEvidence(): Promise<ReadEvidence | undefined> {
    // A lease confirms reads without the detour to this node.
    if (this.raft.usesLeases) return undefined;
    await this.log.checkDirectory().catch((error: unknown) => this.fail(error));
    const { evidence } = this.raft;
    const cluster = this.identity.id;
    if (this.#isStopped || this.#hasFailed || evidence === undefined || cluster === undefined) return undefined;
    return { cluster, ...evidence };
  }

  /** Registers a client that reads the local replica, and returns a function that unregisters it. */
  addLocalReader(): () => void {
    return this.#announcer.addLocalReader();
  }

  // --- From other members ---------------------------------------------------------------------------------------

  /** Takes over a connection whose first request was CONNECT. Returns the handler for the bytes that follow. */
  accept(connection: Connection, from: RaftPeer, cluster: string | undefined): PeerInbound {
    return this.#peers.accept(connection, from, cluster);
  }

  received(from: PeerSender, message: Exclude<RaftMessage, InstallSnapshot>): void {
    if (this.#isNew) return;
    const applicable = message.kind === 'appendEntries' ? this.#dropUnsupported(from, message) : message;
    this.guardedStep({ kind: 'received', from, message: applicable });
  }

  /** Drops the first entry that this node could not apply, and all entries after it. The node never acknowledges them. */
  #dropUnsupported(from: RaftPeer, message: AppendEntries): AppendEntries {
    const rejection = this.#applier.findInapplicableEntry(message, this.#snapshots.logBytes);
    if (rejection === undefined) return message;
    const { position, reason } = rejection;
    const index = message.previousIndex + 1 + position;
    this.#warnings.warn(String(from.id), `its entry ${index} cannot be applied: ${reason}`);
    return { ...message, entries: message.entries.slice(0, position) };
  }

  snapshotOffered(from: PeerSender, message: InstallSnapshot, size: number): SnapshotReceiver | undefined {
    if (this.#isNew) return undefined;
    return this.#incomingSnapshots.offer(from, message, size);
  }

  isMember(id: ServerId): boolean {
    return findServer(this.raft.configuration, id) !== undefined;
  }

  unreachable(peer: ServerId): void {
    this.guardedStep({ kind: 'unreachable', peer });
    this.#leaderMonitor.onUnreachable(peer);
    this.witness.onUnreachable(peer);
  }

  /** Whether this thread can block on the disk without delaying a client or member. */
  #mayBlock(): boolean {
    const node = {
      isOnlyVoter: this.raft.isOnlyVoter,
      hasLocalReaders: this.#announcer.hasLocalReaders,
      readCount: this.engine.readCount,
    };
    if (!this.#blocking.allows(node, this.clock.monotonicMs())) return false;
    return (this.raft.role !== 'leader' || this.engine.allClientsWait) && this.#peers.isIdle;
  }

  // --- Ending ---------------------------------------------------------------------------------------------------

  /** Stops the loop after all proposals are written. Takes a final snapshot if other dqlite versions could not use the log. */
  async stop(): Promise<void> {
    if (!this.#hasFailed) await this.#snapshots.waitForTransactionParts();
    this.#ticker?.cancel();
    this.#leaderMonitor.stop();
    this.#writeRecovery.cancelRetry();
    this.#isStopped = true;
    this.#peers.close();
    await this.witness.stop();
    await this.#writer.idle();
    await this.#writeRecovery.idle();
    await this.#writer.pendingSnapshot;
    await this.eraser.stop();
    await this.disk.stop();
    await this.#space.stop();
    await this.#fileMonitor.stop();
    await this.#pageMaintenance?.stop(this.#hasFailed);
    if (!this.#hasFailed && !this.#applier.isPaused) await this.#snapshots.prepareForStop();
    await this.#options.identity.saved;
  }

  fail(error: unknown): void {
    this.#hasFailed = true;
    if (!this.#isStopped) this.#options.failed(error);
  }

  guard(work: () => void): void {
    try {
      work();
    } catch (error) {
      this.fail(error);
    }
  }

  guardedStep(input: RaftInput): void {
    try {
      this.step(input);
    } catch (error) {
      this.fail(error);
    }
  }

  // --- The core -------------------------------------------------------------------------------------------------

  #scheduleTick(): void {
    const { clock, heartbeatMs } = this.#options;
    const dueMs = clock.monotonicMs() + heartbeatMs;
    const tick = (): void => {
      if (this.#isStopped) return;
      this.guard(() => this.disk.tick());
      this.guardedStep({ kind: 'tick' });
      const nowMs = clock.monotonicMs();
      this.#options.followers.sample(this.raft, nowMs);
      this.guard(() => this.#stepDown.tick());
      // Exclude time spent in long statements, which would delay any other leader just as much.
      const lateMs = nowMs - dueMs - this.engine.pause.takeLongStepsMs();
      const isStarved = this.#starvation.recordTick(nowMs, lateMs, this.raft.role === 'leader');
      if (isStarved) this.guard(() => this.#stepDown.onStarved(nowMs));
      if (this.#options.identity.id === undefined) this.guard(() => this.#discoverIdentity());
      this.log.checkDirectory().catch((error: unknown) => this.fail(error));
      if (this.#snapshots.hasPendingWork) this.#snapshots.takeIfDue();
      this.#space.tick();
      this.admission.tick();
      this.#pageMaintenance?.tick();
      this.#fileMonitor.tick();
      this.#leaderMonitor.tick();
      this.erasureRequests.tick();
      this.eraser.tick();
      this.guard(() => this.witness.tick());
      this.#scheduleTick();
    };
    // Node.js runs timers before it polls sockets. Defer the tick, so that messages that have already arrived are
    // handled first (design rules, "Late ticks"). The timer also keeps the process alive, because a sole voter does not
    // listen until it leads.
    this.#ticker = clock.setTimer(heartbeatMs, () => clock.defer(() => clock.defer(tick)), true);
  }

  /** Tries to learn or propose an identity for a cluster that was bootstrapped without one. */
  #discoverIdentity(): void {
    const { identity, random } = this.#options;
    const data = identity.discover(this.raft, this.#peers, this.engine.isLeading, random);
    if (data !== undefined) this.step({ kind: 'propose', entries: [{ type: 'barrier', data }] });
  }

  step(input: RaftInput): void {
    // While the node stops, still handle `stored`, so that clients get responses to proposals that are being written.
    if (this.#isStopped && input.kind !== 'stored') return;
    for (const output of this.raft.step(input, this.clock.monotonicMs())) this.#outputs.push(output);
    if (this.raft.capabilities !== this.#capabilities) this.#applyCapabilities();
    if (this.#isExecuting) return;
    this.#isExecuting = true;
    try {
      for (let output = this.#outputs.shift(); output !== undefined; output = this.#outputs.shift()) {
        this.#execute(output);
      }
    } finally {
      this.#isExecuting = false;
    }
    assert(!this.engine.isLeading || this.raft.role === 'leader', 'only a leader executes writes');
    this.#options.flush();
    this.#announcer.afterStep();
    this.#recycleBuffers();
  }

  #applyCapabilities(): void {
    const { engine } = this;
    const { capabilities } = this.raft;
    this.#capabilities = capabilities;
    engine.mayShrink = !capabilities.hasLegacyMembers;
    engine.acceptsExtensions = capabilities.acceptsExtensions;
  }

  /** Returns entry buffers to the pool. Drops them instead if unsent messages may still refer to them. */
  #recycleBuffers(): void {
    const { dataToRecycle } = this.#applier;
    if (dataToRecycle.length === 0) return;
    if (this.#peers.isIdle) for (const data of dataToRecycle) this.engine.entryBuffers.release(data);
    dataToRecycle.length = 0;
  }

  // oxlint-disable-next-line max-lines-per-function -- a list: one case for each output
  #execute(output: RaftOutput): void {
    const { logger, onEvent } = this.#options;
    switch (output.kind) {
      case 'storeTerm':
        this.#writeRecovery.storeTerm(output.term, output.votedFor);
        return;
      case 'append':
        this.#writer.append(output.entries, output.firstIndex + output.entries.length - 1);
        return;
      case 'truncate':
        this.#reportTruncation(output.firstIndex);
        this.#writer.truncate(output.firstIndex);
        return;
      case 'commit':
        this.#applier.apply();
        return;
      case 'send':
        this.#peers.send(output.to, output.message);
        return;
      case 'readMembers':
        void this.#memberLookups.lookUp(output.from);
        return;
      case 'probeShrinking':
        void this.#probeShrinking(output.peer, output.probe);
        return;
      case 'readEntries':
        void readOldEntries(this, output);
        return;
      case 'takeSnapshot':
        this.#snapshots.requestSnapshot(output.index);
        return;
      case 'sendSnapshot':
        void sendSnapshot(this, this.#peers, output.to, output.message);
        return;
      case 'receiveSnapshot':
        this.#incomingSnapshots.accept();
        return;
      case 'discardSnapshot':
        void this.#incomingSnapshots.discard({ index: output.message.lastIndex, term: output.message.lastTerm });
        return;
      case 'installSnapshot': {
        const received = this.#incomingSnapshots.take(output.snapshot);
        assert(received !== undefined, 'the snapshot has arrived');
        this.#applier.pause();
        this.#writer.install(received);
        return;
      }
      case 'roleChanged':
        logger.info(
          { role: output.role, term: output.term, ...(output.reason && { reason: output.reason }) },
          'role changed',
        );
        // A sole voter wins as soon as its vote is durable, so requests can wait instead of failing.
        if (output.role === 'leader' || (output.role === 'candidate' && this.raft.isOnlyVoter)) {
          this.engine.electionWon();
        } else {
          this.#stopLeading();
        }
        onEvent({ kind: 'role', role: output.role, term: output.term });
        return;
      case 'leaderChanged':
        if (output.leader !== undefined && output.leader.id !== this.raft.id) this.#stopLeading();
        this.#leaderMonitor.leaderChanged();
        onEvent({ kind: 'leader', leader: output.leader });
        return;
      case 'configurationChanged': {
        const { servers } = output.configuration;
        const members = servers.map(({ id, address, role }) => `${id} ${address} ${role}`);
        // A new member replays configurations from before it joined. Log those at debug level only.
        const isHistory = !servers.some(({ id }) => id === this.raft.id);
        logger[isHistory ? 'debug' : 'info']({ servers: members }, 'configuration changed');
        this.#peers.keepOnly(servers);
        this.witness.configurationChanged();
        onEvent({ kind: 'configuration', configuration: output.configuration });
        return;
      }
      case 'finished':
        this.#requests.finish(output.request, output.error);
        this.witness.advance();
        return;
      case 'readFinished':
        this.#requests.finish(output.request, output.confirmed ? undefined : 'notLeader');
        return;
      case 'witnessRequest':
        this.witness.request(output.action);
        return;
      case 'lostEntries':
        logger.error({ peer: String(output.peer) }, 'a voter lacks entries that it acknowledged: it becomes a new one');
        return;
      case 'violation':
        this.#warnings.warn(String(output.peer), output.reason);
    }
  }

  /** Without a witness, nothing else shows that an only voter leads on an old copy (design rules, "Old copies of an only voter"). */
  #reportTruncation(from: LogIndex): void {
    if (voters(this.raft.configuration).length > 1 || this.witness.hasWitness)
      return this.logger.info({ from }, 'entries that were never committed are removed');
    this.lastRemoval = { from, ms: this.clock.monotonicMs() };
    const hint =
      'this is harmless if the voter has crashed during a write. If its directory was restored from a copy, acknowledged ' +
      'writes are lost: see docs/operations/disaster-recovery.md, "A node put back from a copy"';
    this.logger.warn({ from, hint }, 'entries that the only voter does not have are removed');
  }

  async #probeShrinking({ id, address }: RaftPeer, probe: number): Promise<void> {
    const canShrink = await this.#options.probeShrinking(address).catch(() => undefined);
    this.guardedStep({ kind: 'shrinkingProbed', peer: id, probe, canShrink });
  }

  #stopLeading(): void {
    this.engine.stopLeading(leadershipLost);
    this.engine.handoverEnded();
  }

  #onEntriesStored(entries: readonly RaftEntry[], last: LogIndex): void {
    assert(this.log.lastIndex === last, 'the core and the disk give an entry the same index');
    this.#snapshots.entriesStored(entries, last);
    // Measure first, so that the acknowledgement of these entries has the space that they have left.
    this.#space.entriesStored(entries);
    // Notify the engine only when the writer is idle: this write may have held only a barrier, and the engine's entries may follow.
    if (!this.#isStopped && !this.#writer.isBusy) this.engine.appendStored();
    this.step({ kind: 'stored', index: last });
  }
}
