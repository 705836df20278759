/** Creates and connects the services that handle clients and other members. */

import { BackgroundTasks, isMainThread } from '../base/host/index.ts';
import { MIB } from '../base/lib/bytes.ts';
import { leaseTimeouts } from '../protocol/lease/index.ts';
import { REPLACE_AFTER_MS } from '../protocol/report.ts';
import type { NodeParts } from './directory/open-directory.ts';
import { findServer, leadershipRank, voters, type DiskState, type Raft, type RaftServer } from '../core/raft/index.ts';
import { fetchMembers, fetchReport, probeShrinking, sendWitnessSync } from '../client/cluster/index.ts';
import type { Joiner } from './membership/joiner.ts';
import type { MembershipLookup } from './membership/membership-lookup.ts';
import type { Archiver } from '../recovery/archive/index.ts';
import { ChangeFeeds } from '../core/feed/index.ts';
import { AppliedIndexWaiters } from '../base/lib/applied-index.ts';
import { Peers } from '../core/peers/index.ts';
import { ClusterIdentity, ExcludedPeers, FollowerMonitor, Replica } from '../core/replica/index.ts';
import type { ReplicaEvent, ReplicaOptions } from '../core/replica/index.ts';
import { Acceptor, Gateway, RejectingHandler, Leases, type GatewayNode } from '../core/server/index.ts';
import { watchMemberCa } from './member-ca.ts';
import { createMembershipLookup, makeJoiner } from './membership/adapters.ts';
import { startArchiver } from './archive.ts';
import { replacesOrigin, restoredFrom } from '../recovery/directory/restored-identity.ts';
import { asFeedNode } from './feed-node.ts';
import { asGatewayNode, receivesLog } from './gateway-node.ts';
import type { HttpNode } from './http/service.ts';
import { HttpEndpoint } from './http-endpoint.ts';
import { archiveOf, rolesOf, timingOf } from './options.ts';
import { HistoryThread } from './history-thread.ts';
import { rehearseCertificate } from './rehearsal/certificates.ts';
import { LeadershipRehearsal } from './rehearsal/leadership.ts';
import { rehearseStart } from './rehearsal/start.ts';
import type { LoggedFailures } from './report/logged-failures.ts';
import { EventStream } from './report/event-stream.ts';
import { formatMetrics } from './report/prometheus.ts';
import { MetricHistory } from './report/history.ts';
import { EventJournal } from './report/journal.ts';
import { DurationRecorder } from './report/observations.ts';
import { Reporter } from './report/reporter.ts';
import { StorageMonitor } from './report/storage.ts';
import { configuredWitness, openWitness } from './witness.ts';

/** The timeout for connecting to a peer. TCP resends a lost SYN after 1 s and 3 s, so reconnecting after 2 s is faster than waiting. */
const PEER_CONNECT_TIMEOUT_MS = 2000;
/**
 * A peer counts as down once it has been silent for an election timeout, but at least this long. A busy machine may be silent for
 * longer than a short election timeout.
 */
const PEER_SILENCE_MS = 3000;
/**
 * The default number of entries from before a snapshot that are kept on disk. The 64 MiB of log between two snapshots holds
 * fewer entries than this, so the log usually reaches back to the previous snapshot (design rules, "Damage").
 */
const DEFAULT_TRAILING_ENTRIES = 20_000;
const DEFAULT_MAX_CONNECTIONS = 10_000;
const DEFAULT_MAX_REQUEST_BYTES = 256 * MIB;
const DEFAULT_MAX_BUFFERED_BYTES = 512 * MIB;

export interface Services {
  readonly replica: Replica;
  /** Lets local HTTP reads wait for a log index. Waits end early if the leader is lost or the node stops. */
  readonly httpReadWaiters: AppliedIndexWaiters;
  readonly feeds: ChangeFeeds;
  readonly acceptor: Acceptor;
  readonly events: EventStream<ReplicaEvent>;
  readonly followers: FollowerMonitor;
  /** Undefined if the node has no cluster to join. */
  readonly joiner: Joiner | undefined;
  readonly membership: MembershipLookup;
  readonly reporter: Reporter;
  readonly tasks: BackgroundTasks;
  readonly storage: StorageMonitor;
  readonly http: HttpEndpoint;
  readonly archiver: Archiver | undefined;
  /** Recent metrics for the console. Undefined without HTTP. */
  readonly history: MetricHistory | undefined;
  /** Runs historical queries. Undefined without an archive. */
  readonly historyThread: HistoryThread | undefined;
}

type ReplicaDeps = Pick<ReplicaOptions, 'identity' | 'followers' | 'tasks' | 'onEvent' | 'failed'> & {
  readonly silenceMs: number;
};

/** Creates all services of a node. `failed` is called if the node cannot continue. */
export async function createServices(
  parts: NodeParts,
  loggedFailures: LoggedFailures,
  failed: (error: unknown) => void,
): Promise<Services> {
  const { options, host, logger, raft, engine, idFile } = parts;
  const storage = new StorageMonitor(parts);
  await storage.start();
  const tasks = new BackgroundTasks(host.clock, logger);
  const leadership = new LeadershipRehearsal(tasks, parts);
  const events = new EventStream<ReplicaEvent>();
  const identity = new ClusterIdentity({ id: raft.id, address: raft.address }, idFile, host.clock, logger);
  const durations = recordDurations(parts);
  const silenceMs = Math.max(PEER_SILENCE_MS, timingOf(options).electionTimeoutMs);
  const followers = new FollowerMonitor(logger, silenceMs);
  const onEvent = (event: ReplicaEvent): void => {
    reporter.onEvent(event);
    if (event.kind === 'configuration') leadership.updateVoters();
    if (raft.leader !== undefined) membership.clear();
    events.emit(event);
    if (!isFollowing(raft)) httpReadWaiters.close();
  };
  const replica = createReplica(parts, { identity, followers, silenceMs, tasks, onEvent, failed });
  const httpReadWaiters = createAppliedWaiters(replica);
  engine.start(replica);
  const joiner = makeJoiner(parts, replica);
  const membership = createMembershipLookup(parts, replica, joiner);
  const archive = archiveOf(options);
  const archiver = archive && (await startArchiver(archive, parts, replica, () => reporter.report()));
  const history = options.http && new MetricHistory(parts, durations, storage);
  const historyThread = archive && new HistoryThread(parts, identity, archive);
  const feeds = new ChangeFeeds(asFeedNode(parts, replica));
  const http = new HttpEndpoint(
    {
      ...{ id: raft.id, engine, clock: host.clock, net: host.net, logger, feeds, replica, disk: replica.disk },
      ...httpMembership(parts, membership),
      metrics: process => metricsText(reporter, durations, engine.placements, process),
      status: () => reporter.statusViews(),
      survey: () => reporter.survey(),
      isJoining: () => joiner?.isDone === false,
      metricHistory: after => history?.rowsAfter(after) ?? '{"columns":[],"rows":[]}',
      events: after => (logger instanceof EventJournal ? logger.eventsAfter(after) : '[]'),
      administration: () => gateway,
      historyReader: historyThread,
      applied: httpReadWaiters,
      leaderCommit: () => (isFollowing(raft) ? raft.leaderCommit : undefined),
    },
    options.http,
  );
  const leases = createLeases(parts, replica, followers);
  const checks = [tasks, leadership, loggedFailures];
  const reported = { leases, followers, replica, joiner, archiver, storage, checks };
  const reporter: Reporter = new Reporter({ ...parts, ...reported, connectionCount: () => acceptor.connectionCount });
  const gateway = Object.assign(asGatewayNode(parts, replica, joiner, reporter, http, archiver), { feeds, leases });
  const acceptor = createAcceptor(parts, gateway);
  startChecks(parts, { tasks, http, replica, reporter });
  leadership.start(archiver);
  const services = { replica, httpReadWaiters, feeds, acceptor, events, followers, joiner, reporter, storage, http };
  return { ...services, membership, tasks, archiver, history, historyThread };
}

type HttpMembership = Pick<HttpNode, 'leader' | 'isRemoved' | 'addressOf' | 'knowsPermissions'>;

/** What the leader has said about this node overrides its own log, which ends before its demotion or removal. */
function httpMembership({ raft, encryption }: NodeParts, membership: MembershipLookup): HttpMembership {
  return {
    leader: () => raft.leader ?? membership.leaderOfSpare(),
    isRemoved: () => membership.isRemoved,
    addressOf: id => findServer((membership.standing ?? raft).configuration, id)?.address,
    knowsPermissions: () =>
      (receivesLog(raft, raft.id) && membership.standing === undefined) || !encryption.report.isOn,
  };
}

/** Starts the periodic checks of the node's settings. */
function startChecks(
  parts: NodeParts,
  { tasks, http, replica, reporter }: Pick<Services, 'tasks' | 'http' | 'replica' | 'reporter'>,
): void {
  const { host } = parts;
  watchMemberCa(tasks, parts, replica, reporter);
  rehearseStart(tasks, parts);
  rehearseCertificate(tasks, host.clock, 'its certificate', () => parts.encryption.protection.tls?.cert);
  rehearseCertificate(tasks, host.clock, 'its HTTP certificate', () => http.certificate);
}

function recordDurations({ options, logger, engine }: NodeParts): DurationRecorder {
  const durations = new DurationRecorder(logger, options.slowStatementMs ?? Infinity);
  if (options.http !== undefined || options.slowStatementMs !== undefined) engine.observer = durations;
  return durations;
}

async function metricsText(
  reporter: Reporter,
  durations: DurationRecorder,
  placements: Parameters<typeof formatMetrics>[3],
  process: Parameters<typeof formatMetrics>[4],
): Promise<string> {
  const report = reporter.report();
  const isHealthy = report.state === 'leader' ? (await reporter.status()).isHealthy : undefined;
  return formatMetrics(report, isHealthy, durations, placements, process);
}

export function createAppliedWaiters(replica: Replica): AppliedIndexWaiters {
  const applied = new AppliedIndexWaiters(replica.clock, () => replica.appliedIndex);
  replica.whenApplied(() => applied.notifyAdvanced());
  return applied;
}

/** Whether this node receives entries from a known leader. */
function isFollowing(raft: Raft): boolean {
  return raft.leader !== undefined && raft.leader.id !== raft.id && receivesLog(raft, raft.id);
}

/** Closes the services of a node that failed to start. */
export async function closeAfterFailedStart(
  { engine }: NodeParts,
  { http, acceptor, archiver, replica, storage, history, historyThread, feeds, tasks }: Services,
): Promise<void> {
  tasks.close();
  feeds.close();
  storage.close();
  history?.close();
  historyThread?.close();
  await http.close();
  engine.close();
  await acceptor.close();
  await archiver?.stop();
  await replica.stop();
}

function createReplica(
  parts: NodeParts,
  { identity, followers, silenceMs, tasks, onEvent, failed }: ReplicaDeps,
): Replica {
  const { options, host, logger, log, raft, engine } = parts;
  return new Replica(raft, log, engine, {
    clock: host.clock,
    logger,
    ...timingOf(options),
    peers: handler => createPeers(parts, identity, silenceMs, handler),
    identity,
    idFile: parts.idFile,
    witness: {
      file: parts.idFile,
      open: location => openWitness(parts, location),
      sendSyncRequest: (address, json) => sendWitnessSync(host, address, json),
      configuredLocation: configuredWitness(options),
      promotesSecondVoter: options.roles !== false && options.roles?.voters !== 1,
      restoredFrom: () => restoredFrom(parts.idFile)?.cluster,
      replacesOrigin: () => replacesOrigin(parts.idFile),
    },
    followers,
    replaceAfterMs: rolesOf(options)?.replaceAfterMs ?? REPLACE_AFTER_MS,
    random: host.random,
    accepts: (address, timeoutMs) => host.accepts(address, timeoutMs),
    readMembers: address => fetchMembers(host, address),
    probeShrinking: address => probeShrinking(host, address),
    threadUse: options.dedicatedThread !== true ? 'shared' : isMainThread ? 'process' : 'worker',
    isNew: parts.isNew,
    samplePool: () => host.threads.samplePool?.() ?? 'free',
    flush: () => host.net.flush(),
    tasks,
    onEvent,
    snapshotThreshold: options.snapshotThreshold ?? 0,
    snapshotTrailing: options.snapshotTrailing ?? DEFAULT_TRAILING_ENTRIES,
    failed,
  });
}

function createAcceptor({ options, host, encryption }: NodeParts, node: GatewayNode): Acceptor {
  return new Acceptor({
    net: host.net,
    clock: host.clock,
    maxConnections: options.maxConnections ?? DEFAULT_MAX_CONNECTIONS,
    maxRequestBytes: options.maxRequestBytes ?? DEFAULT_MAX_REQUEST_BYTES,
    maxBufferedBytes: options.maxBufferedBytes ?? DEFAULT_MAX_BUFFERED_BYTES,
    handler: (inbound, legacy) => {
      const { connection } = inbound;
      return new Gateway(inbound, node, legacy, { user: encryption.userOf(connection), peer: connection.peer });
    },
    userOf: connection => encryption.userOf(connection),
    refusal: connection => encryption.refusal(connection),
    logProtocolError: (peer, reason) => encryption.logRejection(peer, reason),
    rejectingHandler: (inbound, reason) => new RejectingHandler(inbound, node, reason),
  });
}

/** Creates the connections to the other members. `handler` gets their messages. */
function createPeers(
  { host, logger, raft, engine, idFile }: NodeParts,
  identity: ClusterIdentity,
  maxSilenceMs: number,
  handler: Replica,
): Peers {
  const excluded = new ExcludedPeers(idFile, raft, address =>
    fetchReport(host, address)
      .then(report => report?.recovery)
      .catch(() => undefined),
  );
  return new Peers(
    {
      net: host.net,
      clock: host.clock,
      logger,
      self: { id: raft.id, address: raft.address },
      cluster: () => identity.id,
      connectTimeoutMs: PEER_CONNECT_TIMEOUT_MS,
      maxSilenceMs,
      allocate: size => engine.entryBuffers.allocate(size),
    },
    {
      message: (from, message) => handler.received(from, message),
      snapshot: (from, message, size) => handler.snapshotOffered(from, message, size),
      unreachable: peer => handler.unreachable(peer),
      isMember: peer => handler.isMember(peer),
      isRefused: (peer, cluster) => identity.isRefused(peer, cluster, excluded.shouldReject(peer)),
    },
  );
}

/** Creates the manager for the leases of supervised applications (`core/server/leases.ts`). */
function createLeases(
  { options, host, logger, raft, engine }: NodeParts,
  replica: Replica,
  followers: FollowerMonitor,
): Leases {
  const { clock } = host;
  const memberAt = (address: string): RaftServer | undefined =>
    raft.configuration.servers.find(server => server.address === address);
  const isFit = ({ id }: RaftServer): boolean => {
    const progress = raft.progress?.get(id);
    if (progress === undefined || progress.match === 0 || leadershipRank(progress) > 0) return false;
    return followers.stateOf(progress, clock.monotonicMs()) === 'upToDate';
  };
  const diskStateOf = (address: string): DiskState => {
    const progress = raft.progress?.get(memberAt(address)?.id ?? 0n);
    return progress === undefined ? 'healthy' : followers.diskStateOf(progress, clock.monotonicMs());
  };
  return new Leases({
    ...{ address: raft.address, engine, clock, logger },
    times: leaseTimeouts(timingOf(options).electionTimeoutMs),
    term: () => raft.term,
    isMember: address => memberAt(address) !== undefined,
    isFollowing: address =>
      address === raft.address || (raft.progress?.get(memberAt(address)?.id ?? 0n)?.match ?? 0) > 0,
    diskStateOf,
    voterWithoutFencing: () =>
      raft.configuration.servers.find(
        ({ id, role }) => role === 'voter' && raft.progress?.get(id)?.isDqliteNode === false,
      )?.address,
    accepts: (address, timeoutMs) => host.accepts(address, timeoutMs),
    transferTo(address) {
      const member = memberAt(address);
      if (member?.role !== 'voter' || diskStateOf(address) !== 'healthy') return false;
      // Among more than three voters, the successor may reach a majority only through a faulty one.
      const others = voters(raft.configuration).filter(({ id }) => id !== raft.id);
      if (!(others.length > 2 ? others : [member]).every(isFit)) return false;
      replica.transferLeadership(member.id, () => {}, 'application-moved');
      return true;
    },
  });
}
