/** Formats a node's metrics in the Prometheus text format 0.0.4, following its conventions for names and units. */

import type { TransactionPlacement } from '../../protocol/wire/index.ts';
import type { MemberReport, NodeReport } from '../../client/cluster/index.ts';
import type { ProcessMetrics } from '../http/index.ts';
import { BUCKET_BOUNDS_MS, type Histogram } from '../../base/lib/histogram.ts';
import type { DurationRecorder } from './observations.ts';

type Labels = Readonly<Record<string, string>>;

class MetricsWriter {
  text = '';

  metric(
    name: string,
    type: 'gauge' | 'counter',
    help: string,
    samples: readonly (readonly [number, Labels?])[],
  ): void {
    if (samples.length === 0) return;
    this.#writeHeader(name, type, help);
    for (const [value, labels = {}] of samples) this.#writeSample(name, labels, value);
  }

  /** A boolean is written as 1 or 0. Writes nothing if the value is undefined. */
  gauge(name: string, help: string, value: number | boolean | undefined): void {
    if (value !== undefined) this.metric(name, 'gauge', help, [[Number(value)]]);
  }

  counter(name: string, help: string, value: number): void {
    this.metric(name, 'counter', help, [[value]]);
  }

  /** Writes a histogram of durations. `name` must end in `_seconds`. */
  histogram(name: string, help: string, { counts, sumMs }: Histogram): void {
    this.#writeHeader(name, 'histogram', help);
    let count = 0;
    for (const [bucket, inBucket] of counts.entries()) {
      count += inBucket;
      const bound = BUCKET_BOUNDS_MS[bucket];
      this.#writeSample(`${name}_bucket`, { le: bound === undefined ? '+Inf' : String(bound / 1000) }, count);
    }
    this.#writeSample(`${name}_sum`, {}, sumMs / 1000);
    this.#writeSample(`${name}_count`, {}, count);
  }

  #writeHeader(name: string, type: string, help: string): void {
    this.text += `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n`;
  }

  #writeSample(name: string, labels: Labels, value: number): void {
    const pairs = Object.entries(labels).map(([label, text]) => `${label}=${JSON.stringify(text)}`);
    this.text += `${name}${pairs.length === 0 ? '' : `{${pairs.join(',')}}`} ${value}\n`;
  }
}

/** Formats all metrics. `isHealthy` is the cluster's health according to `status`, and is set only on the leader. */
export function formatMetrics(
  report: NodeReport,
  isHealthy: boolean | undefined,
  observed: DurationRecorder,
  placements: ReadonlyMap<TransactionPlacement, number>,
  process: ProcessMetrics,
): string {
  const to = new MetricsWriter();
  const { metrics, members, version, id, address } = report;
  to.metric('dqlite_node_info', 'gauge', 'The version, id and address of this node.', [
    [1, { version, id: String(id), address }],
  ]);
  to.gauge('dqlite_leader', 'Whether this node is the leader.', report.state === 'leader');
  to.gauge('dqlite_leader_known', 'Whether this node knows the current leader.', report.leader !== undefined);
  to.gauge('dqlite_term', 'The current Raft term.', metrics.term);
  to.gauge('dqlite_log_last_index', "Index of the last entry in this node's log.", metrics.lastIndex);
  to.gauge('dqlite_commit_index', 'Index of the last committed entry known to this node.', metrics.commitIndex);
  to.gauge('dqlite_applied_index', "Index of the last entry applied to this node's databases.", metrics.appliedIndex);
  writeHealth(to, report, isHealthy);
  writeMembers(to, members);
  to.gauge(
    'dqlite_connections',
    'Open dqlite protocol connections, including those from members.',
    metrics.connections,
  );
  to.gauge('dqlite_databases', 'Number of databases on this node.', metrics.databases);
  to.gauge('dqlite_database_bytes', 'Total size of the databases on this node.', metrics.databaseBytes);
  to.gauge('dqlite_page_bytes', 'Memory used by database pages, without the page cache.', metrics.pageBytes);
  to.gauge('dqlite_page_held_bytes', 'Memory allocated for database pages.', metrics.pageBytesHeld);
  to.gauge(
    'dqlite_sqlite_heap_bytes',
    "Size of SQLite's heap, which shrinks only after all clients have been idle for 10 s.",
    metrics.sqliteHeapBytes,
  );
  to.gauge('dqlite_sqlite_connections', 'Open SQLite connections.', metrics.sqliteConnections);
  to.gauge('dqlite_temporary_bytes', "Memory used by SQLite's temporary files.", metrics.tempBytes);
  writeStorage(to, report);
  writeDeltas(to, report);
  writeArchive(to, report.archive);
  writeWitness(to, report.witness);
  writePlacements(to, placements);
  const { statements, lockWaits, commits, logWrites } = observed;
  to.histogram(
    'dqlite_statement_duration_seconds',
    'Time from receiving an SQL request to sending its response.',
    statements,
  );
  to.histogram(
    'dqlite_lock_wait_duration_seconds',
    "Time that writes waited for other clients' transactions.",
    lockWaits,
  );
  to.histogram('dqlite_commit_duration_seconds', 'Time from proposing an entry until a majority commits it.', commits);
  to.histogram('dqlite_log_write_duration_seconds', 'Time to write log entries durably to disk.', logWrites);
  writeProcess(to, process);
  return to.text;
}

function writePlacements(to: MetricsWriter, placements: ReadonlyMap<TransactionPlacement, number>): void {
  const samples = Array.from(placements, ([text, count]): [number, Labels] => {
    const [placement, reason = 'none'] = text.split(' ');
    return [count, { placement: placement!, reason }];
  });
  const help = 'Default transactions of embedded clients, by where they ran. The leader counts them.';
  to.metric('dqlite_embedded_transactions_total', 'counter', help, samples);
}

function writeProcess(to: MetricsWriter, process: ProcessMetrics): void {
  to.gauge('process_resident_memory_bytes', 'Resident memory size in bytes.', process.residentBytes);
  to.gauge(
    'process_start_time_seconds',
    'Start time of the process since the Unix epoch in seconds.',
    process.startSeconds,
  );
  to.counter('process_cpu_seconds_total', 'Total user and system CPU time spent in seconds.', process.cpuSeconds);
}

function writeHealth(to: MetricsWriter, { findings = [] }: NodeReport, isHealthy: boolean | undefined): void {
  to.gauge('dqlite_cluster_healthy', 'Whether the cluster is healthy.', isHealthy);
  // Only `status` can tell an unreachable peer from one that is down, which has its own alert.
  const local = findings.filter(({ peer }) => peer === undefined);
  const distinct = new Map(local.map(({ kind, severity }) => [`${kind} ${severity}`, { kind, severity }]));
  const samples = [...distinct.values()].map(labels => [1, labels] as const);
  to.metric('dqlite_finding', 'gauge', 'What this node has found to be wrong.', samples);
}

function writeStorage(to: MetricsWriter, { metrics, pageDamage }: NodeReport): void {
  to.counter('dqlite_page_cache_hits_total', 'Page file reads that the cache served.', metrics.cacheHits);
  to.counter('dqlite_page_cache_misses_total', 'Page file reads that went to the file system.', metrics.cacheMisses);
  to.gauge('dqlite_page_file_bytes', 'Size of the page file, including free slots.', metrics.pageFileBytes);
  to.gauge('dqlite_page_file_damaged', 'Whether this node has found a damaged page.', pageDamage !== undefined);
  to.gauge('dqlite_disk_used_bytes', 'Size of the files in the data directory.', metrics.diskBytes);
  to.gauge('dqlite_disk_free_bytes', 'Free space on the file system of the data directory.', metrics.diskFreeBytes);
}

function writeDeltas(to: MetricsWriter, { metrics }: NodeReport): void {
  to.counter(
    'dqlite_delta_saved_bytes_total',
    'Replication traffic to this node that page deltas saved.',
    metrics.deltaSavedBytes,
  );
  to.counter(
    'dqlite_delta_mismatches_total',
    'Page deltas that failed verification on this node.',
    metrics.deltaMismatches,
  );
}

const PROTECTION_STATES = ['protected', 'no-failover', 'one-copy', 'waiting', 'majority'] as const;

function writeWitness(to: MetricsWriter, witness: NodeReport['witness']): void {
  if (witness === undefined) return;
  const states = PROTECTION_STATES.map(state => [state === witness.protection ? 1 : 0, { state }] as const);
  to.metric('dqlite_witness_state', 'gauge', 'The protection that the witness gives, as this node sees it.', states);
  to.counter(
    'dqlite_witness_takeovers_total',
    'Times that this node continued without the other voter.',
    witness.takeovers,
  );
}

/** Writes the archive metrics. `dqlite_archive_proved` is omitted until this node has verified the archive. */
function writeArchive(to: MetricsWriter, archive: NodeReport['archive']): void {
  if (archive === undefined) return;
  const { entry, lagMs, problem, proof } = archive;
  to.gauge(
    'dqlite_archive_writable',
    'Whether the last attempt to write to the archive succeeded.',
    problem === undefined,
  );
  to.gauge('dqlite_archive_entry', 'Index of the last archived entry known to this node.', entry);
  to.gauge('dqlite_archive_lag_seconds', 'Age of the oldest entry waiting to be archived.', lagMs / 1000);
  if (proof === undefined) return;
  to.gauge(
    'dqlite_archive_proved',
    'Whether the archive matched the databases at the last verification.',
    proof.defect === undefined,
  );
  to.gauge(
    'dqlite_archive_proved_time_seconds',
    'Time of the last archive verification, in seconds since the Unix epoch.',
    Date.parse(proof.at) / 1000,
  );
}

/** Writes the replication progress of each member. Only the leader knows it, so a follower writes nothing. */
function writeMembers(to: MetricsWriter, members: readonly MemberReport[]): void {
  const samples = (
    valueOf: (following: NonNullable<MemberReport['following']>) => number | undefined,
  ): [number, Labels][] =>
    members.flatMap(({ address, role, following }): [number, Labels][] => {
      const value = following === undefined ? undefined : valueOf(following);
      return value === undefined ? [] : [[value, { member: address, role }]];
    });
  const up = samples(({ state }) => (state === 'gone' ? 0 : 1));
  to.metric('dqlite_member_up', 'gauge', 'Whether a member is responding to the leader.', up);
  const entries = samples(({ lag }) => lag?.entries);
  to.metric(
    'dqlite_member_lag_entries',
    'gauge',
    "Number of entries in the leader's log that a member is missing.",
    entries,
  );
  const bytes = samples(({ lag }) => lag?.bytes);
  to.metric('dqlite_member_lag_bytes', 'gauge', 'Size of the entries that a member is missing.', bytes);
  const seconds = samples(({ lag }) => (lag === undefined ? undefined : lag.ms / 1000));
  to.metric('dqlite_member_lag_seconds', 'gauge', 'Age of the oldest entry that a member is missing.', seconds);
}
