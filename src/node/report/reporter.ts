/** Collects the state of a node, and what it knows of its cluster, for its status and its metrics. */

import { formatBytes } from '../../base/lib/bytes-text.ts';
import type { Finding } from '../../base/lib/finding.ts';
import { clusterStatus, deriveStatus, surveyCluster, type SurveyReply } from '../../client/cluster/index.ts';
import type { ClusterStatus, MemberReport, NodeMetrics, NodeReport } from '../../client/cluster/index.ts';
import type { Joiner } from '../membership/joiner.ts';
import type { Archiver } from '../../recovery/archive/index.ts';
import { restoredFrom } from '../../recovery/directory/restored-identity.ts';
import { VERSION } from '../../base/lib/version.ts';
import type { RaftServer } from '../../core/raft/index.ts';
import { readRecovery, type FollowerMonitor, type ReplicaEvent, type Replica } from '../../core/replica/index.ts';
import type { Leases } from '../../core/server/index.ts';
import type { NodeParts } from '../directory/open-directory.ts';
import { rolesOf, timingOf } from '../options.ts';
import { JoinProgress } from '../startup/join-progress.ts';
import { configuredWitness } from '../witness.ts';
import { redactReport } from './redaction.ts';
import type { StorageMonitor } from './storage.ts';

const MAX_NAMED_DATABASES = 3;
const REMOVAL_WARNING_MS = 86_400_000;

interface ReportedNode extends NodeParts {
  readonly followers: FollowerMonitor;
  readonly replica: Replica;
  readonly joiner: Joiner | undefined;
  readonly archiver: Archiver | undefined;
  readonly storage: StorageMonitor;
  readonly leases: Leases;
  readonly checks: readonly { readonly findings: readonly Finding[] }[];
  readonly connectionCount: () => number;
}

export class Reporter {
  readonly #node: ReportedNode;
  readonly #startMs: number;
  readonly joinProgress: JoinProgress | undefined;
  #leaderSinceMs: number;

  constructor(node: ReportedNode) {
    this.#node = node;
    this.joinProgress = node.joiner && new JoinProgress(node.replica, node.joiner);
    this.#startMs = node.host.clock.monotonicMs();
    this.#leaderSinceMs = this.#startMs;
  }

  onEvent(event: ReplicaEvent): void {
    if (event.kind === 'leader') this.#leaderSinceMs = this.#node.host.clock.monotonicMs();
  }

  report(): NodeReport {
    const { options, host, raft, engine, encryption, replica, archiver } = this.#node;
    const { leader } = raft;
    const { state, quotas, frozen } = engine.permissions;
    const nowMs = host.clock.monotonicMs();
    return {
      version: VERSION,
      id: raft.id,
      address: raft.address,
      cluster: replica.identity.id,
      origin: restoredFrom(this.#node.idFile)?.cluster,
      recovery: readRecovery(this.#node.idFile),
      waits: this.#waitReason,
      joining: this.joinProgress?.state,
      state: raft.role,
      lastTerm: raft.log.lastTerm,
      leader: leader && { id: leader.id, address: leader.address, forMs: Math.round(nowMs - this.#leaderSinceMs) },
      members: raft.configuration.servers.map(server => this.#memberReport(server, nowMs)),
      servers: options.join ?? [],
      roles: rolesOf(options),
      encryption: encryption.report,
      rights: {
        isOn: state.isOn,
        hasLimitedClients: state.limited.length > 0,
        hasQuotas: quotas.rules.length > 0,
        hasFrozen: frozen.length > 0,
      },
      archive: archiver?.report,
      witness: replica.witness.state,
      pageDamage: replica.pageDamage,
      applications: this.#node.leases.status(),
      supervises: options.supervisedApplication,
      isStandalone: options.isStandalone,
      isStopping: replica.witness.isStopping || undefined,
      uptimeMs: Math.round(nowMs - this.#startMs),
      limits: dataLimitsOf(engine),
      timing: { electionTimeoutMs: timingOf(options).electionTimeoutMs, leases: options.leases === true },
      findings: findingsOf(this.#node),
      erasure: replica.eraser.report,
      metrics: this.metrics(),
    };
  }

  /** Asks all members for their state. */
  async status(): Promise<ClusterStatus> {
    return clusterStatus(this.#node.host, this.#node.options.join ?? [], this.report());
  }

  /** Like `status`, but resolves with the servers' replies. */
  survey(): Promise<readonly SurveyReply[]> {
    return surveyCluster(this.#node.host, this.#node.options.join ?? [], this.report());
  }

  /** Like `status`, with a second version for clients that may not read all databases. */
  async statusViews(): Promise<{ readonly full: ClusterStatus; readonly redacted: ClusterStatus }> {
    const replies = await this.survey();
    const redacted = replies.map(reply => (reply.report ? { ...reply, report: redactReport(reply.report) } : reply));
    return { full: deriveStatus(replies), redacted: deriveStatus(redacted) };
  }

  metrics(): NodeMetrics {
    const { raft, replica, engine, storage, connectionCount } = this.#node;
    const { pool, sqlite } = engine;
    const { slabs } = pool;
    return {
      connections: connectionCount(),
      databases: engine.catalog.count,
      databaseBytes: engine.databaseBytes,
      term: raft.term,
      lastIndex: raft.log.lastIndex,
      commitIndex: raft.commitIndex,
      appliedIndex: replica.appliedIndex,
      pageBytes: slabs.usedImages * 4096,
      pageBytesHeld: slabs.allocatedBytes,
      sqliteHeapBytes: sqlite.heap.size,
      sqliteConnections: sqlite.connections.size,
      tempBytes: sqlite.tempBudget.used,
      ...replica.deltaMetrics,
      ...storage.read(),
    };
  }

  #memberReport({ id, address, role }: RaftServer, nowMs: number): MemberReport {
    const { raft, log, followers } = this.#node;
    const progress = raft.progress?.get(id);
    if (progress === undefined) return { id, address, role };
    const { match, lastReplyMs } = progress;
    const entries = raft.log.lastIndex - match;
    const ms = Math.round(followers.lagMs(progress, nowMs));
    const lag = match === 0 ? undefined : { entries, bytes: entries === 0 ? 0 : log.bytesAfter(match), ms };
    const silentMs = Math.round(nowMs - lastReplyMs);
    return { id, address, role, following: { state: followers.stateOf(progress, nowMs), silentMs, lag } };
  }

  /** Why this node has not joined a cluster yet, or undefined if it has. */
  get #waitReason(): string | undefined {
    const { raft, replica, joiner } = this.#node;
    const { id, address, configuration } = raft;
    // A node that is changing its address has a configuration, but is not a member yet.
    if (configuration.servers.length > 0 && !replica.isNew) return undefined;
    if (joiner !== undefined) return joiner.failureReason ?? 'it is asking to become a member';
    return `it is waiting for "dqlite-node cluster add ${id} ${address}"`;
  }
}

function dataLimitsOf({ options }: NodeParts['engine']): NodeReport['limits'] {
  const { maxDatabaseBytes, maxSchemaBytes, maxRowBytes, sqlite } = options;
  return {
    ...(maxDatabaseBytes > 0 && { maxDatabaseBytes }),
    maxSchemaBytes,
    maxRowBytes,
    maxTriggers: sqlite.maxTriggers,
  };
}

/** Returns the node's findings. It runs for every status request, so it reads only cached state. */
function findingsOf(node: ReportedNode): Finding[] {
  const { heldSpace } = node.engine;
  const findings = [
    ...node.replica.storageFindings,
    ...conflictFindings(node),
    ...removalFindings(node.replica),
    ...(node.archiver?.findings ?? []),
    ...witnessFindings(node.replica.witness, configuredWitness(node.options)),
    ...node.checks.flatMap(check => check.findings),
    ...abandonedTaskFindings(node),
    ...freezeFindings(node),
    ...quotaFindings(node),
    ...quotaReachedFindings(node),
    ...node.engine.blockedWriteFindings,
    ...(heldSpace === undefined ? [] : [heldSpaceFinding(heldSpace)]),
  ];
  const isPoolBusy = findings.some(({ kind }) => kind === 'thread-pool-busy');
  if (!isPoolBusy && node.replica.disk.fault?.severity !== 'unsafe-restart') return findings;
  // All work in the data directory fails while its disk does, so report only the cause.
  const isSymptom = ({ kind, severity, message }: Finding): boolean =>
    kind === 'files-unchecked' ||
    (kind === 'task-failing' &&
      severity === 'warning' &&
      message.includes(node.host.files.join(node.options.directory)));
  return findings.filter(finding => !isSymptom(finding));
}

/** A restart would make this node forget that its entries are committed, and the leader would then overwrite them. */
function conflictFindings({ raft: { conflict } }: NodeParts): Finding[] {
  if (conflict === undefined) return [];
  const message =
    `its committed entry ${conflict.index} differs from that of the leader ${conflict.leader.address}, because a data directory was restored ` +
    'from an older copy. Each may have the only copy of some commits: stop this node, keep its directory, and see ' +
    'docs/operations/disaster-recovery.md, "All members from volume snapshots"';
  return [{ kind: 'log-conflict', severity: 'unsafe-restart', message }];
}

/** Only a warning, because a power cut can cause the same removal (design rules, "Old copies of an only voter"). */
function removalFindings({ lastRemoval, clock }: Replica): Finding[] {
  if (lastRemoval === undefined || clock.monotonicMs() - lastRemoval.ms >= REMOVAL_WARNING_MS) return [];
  const message =
    `it has removed its log from entry ${lastRemoval.from} on, because the only voter did not have those entries. This is harmless ` +
    "if the voter has crashed during a write. If the voter's directory was restored from a copy, acknowledged writes are lost: " +
    'see docs/operations/disaster-recovery.md, "A node put back from a copy"';
  return [{ kind: 'entries-removed', severity: 'warning', message }];
}

/** Reports background work that is not retried until the next start. */
function abandonedTaskFindings({ log, engine }: NodeParts): Finding[] {
  const findings: Finding[] = [];
  if (log.segmentCloseFailure !== undefined) {
    const message = `full log segments cannot be closed (${log.segmentCloseFailure}): repair the disk, then restart this node`;
    findings.push({ kind: 'task-failing', severity: 'problem', message });
  }
  if (engine.readRunners?.isAvailable === false || engine.writeRunners?.isAvailable === false) {
    const message =
      'a worker thread could not start, so long statements block all clients: fix the logged cause, then restart this node';
    findings.push({ kind: 'task-failing', severity: 'warning', message });
  }
  return findings;
}

/** Returns this node's witness findings. Those that need both voters' reports are in `client/cluster/status.ts`. */
function witnessFindings(
  { state, setupProblem, isTurnedOff }: Replica['witness'],
  option: string | undefined,
): Finding[] {
  if (state?.waiting !== undefined) {
    const { address, reason, loses } = state.waiting;
    const message = `waiting for ${address}: ${reason}. Overriding this with "dqlite-node recover" would lose ${loses}`;
    return [{ kind: 'waiting-for-peer', severity: 'problem', message }];
  }
  if (option === undefined || option === state?.location) return [];
  if (setupProblem !== undefined || (state === undefined && !isTurnedOff)) {
    const message = `the witness ${option} is not set up: ${setupProblem ?? 'the leader does that, if it has the same option'}`;
    return [{ kind: 'witness-missing', severity: 'problem', message }];
  }
  const message =
    state === undefined
      ? `its witness option ${option} is ignored, because the cluster's witness is turned off`
      : `its witness option ${option} differs from the cluster's witness ${state.location}. Unless "dqlite-node cluster witness" has set that one, ` +
        'the option replaces it when this node leads: give both nodes the same option';
  return [{ kind: 'witness-option-ignored', severity: 'warning', message }];
}

/** Lists the C dqlite members. They prevent quotas and freezes, but can join or be promoted after one is set. */
function cMemberAddresses(raft: NodeParts['raft']): string {
  const members = raft.configuration.servers.filter(({ id }) => raft.progress?.get(id)?.isDqliteNode === false);
  return members.map(({ address }) => address).join(', ');
}

function quotaFindings({ raft, engine }: NodeParts): Finding[] {
  const addresses = cMemberAddresses(raft);
  if (addresses === '' || engine.permissions.quotas.rules.length === 0) return [];
  const message = `a C dqlite member would ignore quotas as leader: upgrade or remove ${addresses}`;
  return [{ kind: 'quota-not-enforced', severity: 'warning', message }];
}

function quotaReachedFindings({ raft, storage: { databasesAtQuota } }: ReportedNode): Finding[] {
  if (raft.role !== 'leader' || databasesAtQuota.length === 0) return [];
  const names = databasesAtQuota.slice(0, MAX_NAMED_DATABASES).map(name => JSON.stringify(name));
  const rest = databasesAtQuota.length - names.length;
  const list = `${names.join(', ')}${rest > 0 ? ` and ${rest} more` : ''}`;
  const message = `little or no quota is left for ${list}, so inserts may fail: delete data, or raise the quota with "dqlite-node cluster quota"`;
  return [{ kind: 'quota-reached', severity: 'warning', message }];
}

function freezeFindings({ raft, engine }: NodeParts): Finding[] {
  const addresses = cMemberAddresses(raft);
  if (addresses === '' || engine.permissions.frozen.length === 0) return [];
  const message = `a C dqlite member would accept writes to frozen databases as leader: upgrade or remove ${addresses}`;
  return [{ kind: 'freeze-not-enforced', severity: 'problem', message }];
}

function heldSpaceFinding({ bytes, reads, oldestMs }: NonNullable<NodeParts['engine']['heldSpace']>): Finding {
  const message =
    `long reads keep up to ${formatBytes(bytes)} of old pages on disk (reads: ${reads}, oldest: ${Math.round(oldestMs / 1000)} s): ` +
    'end idle transactions and unfinished queries, or the node cancels the oldest when the disk is nearly full';
  return { kind: 'space-held', severity: 'warning', message };
}
