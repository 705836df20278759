/** Rehearses what a node needs only once it leads, so that a failover brings no surprise (design rules, "Health"). */

import type { MonitoredTask, BackgroundTasks } from '../../base/host/index.ts';
import { formatBytes } from '../../base/lib/bytes-text.ts';
import { crc32 } from '../../base/lib/crc32.ts';
import type { Finding } from '../../base/lib/finding.ts';
import { setting } from '../../base/lib/setting-names.ts';
import { pingMember } from '../../client/cluster/dial.ts';
import type { Archiver } from '../../recovery/archive/index.ts';
import type { NodeParts } from '../directory/open-directory.ts';
import { receivesLog } from '../gateway-node.ts';
import { timingOf } from '../options.ts';

const MIN_DIAL_TIMEOUT_MS = 3000;
/** All voters learn of a configuration at once. Their dials are spread over this time, so that TLS handshakes do not pile up. */
const DIAL_SPREAD_MS = 3000;

const ARCHIVE_TASK: MonitoredTask = {
  kind: 'archive-unusable',
  severity: 'problem',
  failure: 'this node could not write the archive as leader',
  hungMs: 30_000,
};

export class LeadershipRehearsal {
  readonly #tasks: BackgroundTasks;
  readonly #parts: NodeParts;
  /** The task that dials each other voter, by address. */
  readonly #dialTasks = new Map<string, MonitoredTask>();

  constructor(tasks: BackgroundTasks, parts: NodeParts) {
    this.#tasks = tasks;
    this.#parts = parts;
  }

  start(archiver: Archiver | undefined): void {
    this.updateVoters();
    if (archiver !== undefined) this.#tasks.repeat(ARCHIVE_TASK, () => archiver.rehearseWrite());
  }

  /** Must be called when the configuration has changed. Followers need each other only in an election, so nothing else tests their link. */
  updateVoters(): void {
    const { raft } = this.#parts;
    const voters = raft.configuration.servers.filter(({ role }) => role === 'voter');
    const isVoter = voters.some(({ id }) => id === raft.id);
    const peers = isVoter ? voters.filter(({ id }) => id !== raft.id).map(({ address }) => address) : [];
    for (const [peer, task] of this.#dialTasks) {
      if (peers.includes(peer)) continue;
      this.#tasks.cancel(task);
      this.#dialTasks.delete(peer);
    }
    for (const peer of peers) if (!this.#dialTasks.has(peer)) this.#startDialing(peer);
  }

  #startDialing(peer: string): void {
    const { host, options, raft } = this.#parts;
    const timeoutMs = Math.max(MIN_DIAL_TIMEOUT_MS, timingOf(options).electionTimeoutMs);
    const task: MonitoredTask = {
      kind: 'voter-unreachable',
      severity: 'unsafe-restart',
      failure: `an election may fail, because this node cannot reach the voter ${peer}`,
      peer,
      hungMs: 3 * timeoutMs,
    };
    this.#dialTasks.set(peer, task);
    const earlyMs = crc32(new TextEncoder().encode(`${raft.id} ${peer}`)) % DIAL_SPREAD_MS;
    this.#tasks.repeat(task, () => pingMember(host, peer, timeoutMs), earlyMs);
  }

  /** Reports a limit that the data already exceeds. Only a leader enforces its limits. */
  get findings(): Finding[] {
    const { raft, engine } = this.#parts;
    const { maxDatabaseBytes } = engine.options;
    if (maxDatabaseBytes === 0 || engine.databaseBytes <= maxDatabaseBytes || !receivesLog(raft, raft.id)) return [];
    const message =
      `the databases (${formatBytes(engine.databaseBytes)}) exceed this node's limit of ${formatBytes(maxDatabaseBytes)}, ` +
      `so it rejects writes that need space while it leads: raise ${setting('max-database-bytes')}`;
    return [{ kind: 'limit-exceeded', severity: 'problem', message }];
  }
}
