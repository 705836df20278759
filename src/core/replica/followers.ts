/**
 * While this node leads, tracks which members are down and how far the rest lag. A state change is logged only after it has
 * lasted 5 s, so that a flapping member does not fill the log.
 */

import type { Following } from '../../protocol/report.ts';
import type { Logger } from '../../base/host/types.ts';
import { voters, type DiskState, type Raft, type ServerId } from '../raft/index.ts';
import { SLOW_FACTOR, SLOW_PERIOD_MS, SLOW_WRITE_MS } from './disk-monitor.ts';

/** The part of `Raft` that `FollowerMonitor.sample` reads. */
export type LeaderView = Pick<Raft, 'progress' | 'disk'> & { readonly log: Pick<Raft['log'], 'lastIndex'> };
type FollowerProgress = NonNullable<Raft['progress']> extends ReadonlyMap<ServerId, infer Value> ? Value : never;
type FollowerState = Following['state'];

interface Sample {
  readonly ms: number;
  readonly lastIndex: number;
}

interface FollowerRecord {
  state: FollowerState;
  sinceMs: number;
  loggedState: FollowerState;
  /** Counts up while its disk is far slower than the leader's, and down otherwise: each latency is only a single write. */
  slowerForMs: number;
}

/** A follower's new state is reported to the logger once it has lasted this long. */
const LOG_AFTER_MS = 5000;
/** A disk that counts as slow must be fast for up to this long to count as healthy again. */
const SLOW_RECOVERY_MS = 5000;
/** Above this count the samples are thinned out. An entry's age then has a relative error of at most 1 / `LAG_PRECISION`. */
const MAX_SAMPLES = 2000;
const LAG_PRECISION = 50;

/** Returns the other voters that have replied to this leader after `sinceMs`. */
export function responsiveVoters({ configuration, progress }: Raft, sinceMs: number): FollowerProgress[] {
  return voters(configuration)
    .flatMap(({ id }) => progress?.get(id) ?? [])
    .filter(({ isVersionKnown, lastReplyMs }) => isVersionKnown && lastReplyMs > sinceMs);
}

export class FollowerMonitor {
  readonly #logger: Logger;
  readonly #thresholdMs: number;
  /** The last index of the log at different times since this node became leader, the oldest first. */
  #samples: Sample[] = [];
  readonly #records = new Map<ServerId, FollowerRecord>();
  /** The core's progress map at the last sample. A different map means that the leadership has changed. */
  #progress: Raft['progress'] = undefined;
  #sampledAtMs = 0;

  /** A member counts as down after `limitMs` of silence, and as behind if it is missing an entry older than `limitMs`. */
  constructor(logger: Logger, limitMs: number) {
    this.#logger = logger;
    this.#thresholdMs = limitMs;
  }

  /** Samples the log and updates each member's state. Must be called at every tick. */
  sample({ progress, disk, log: { lastIndex } }: LeaderView, nowMs: number): void {
    if (progress !== this.#progress) {
      this.#progress = progress;
      this.#sampledAtMs = nowMs;
      this.#samples = [];
      this.#records.clear();
    }
    if (progress === undefined) return;
    if (this.#samples.at(-1)?.lastIndex !== lastIndex) this.#samples.push({ ms: nowMs, lastIndex });
    if (this.#samples.length > MAX_SAMPLES) this.#samples = downsample(this.#samples, nowMs);
    for (const id of this.#records.keys()) if (!progress.has(id)) this.#records.delete(id);
    // One sample after a late tick is no evidence for the whole gap.
    const elapsedMs = Math.min(nowMs - this.#sampledAtMs, this.#thresholdMs);
    this.#sampledAtMs = nowMs;
    const slowMs = Math.max(SLOW_WRITE_MS, SLOW_FACTOR * (disk.latencyMs ?? Infinity));
    for (const [id, member] of progress) {
      this.#updateState(id, member, lastIndex, nowMs);
      const record = this.#records.get(id)!;
      const changeMs = (member.disk.latencyMs ?? 0) >= slowMs ? elapsedMs : -elapsedMs;
      record.slowerForMs = Math.min(Math.max(0, record.slowerForMs + changeMs), SLOW_PERIOD_MS + SLOW_RECOVERY_MS);
    }
  }

  /** Returns the state of a member's disk for the placement of applications. */
  diskStateOf(member: FollowerProgress, nowMs: number): DiskState {
    // A member that cannot store the leader's term sends no response at all.
    if (this.stateOf(member, nowMs) === 'gone') return 'unwritable';
    // A member reports a slow disk as impaired only if it gave up leadership for that reason.
    const slowerForMs = this.#records.get(member.peer.id)?.slowerForMs ?? 0;
    return member.disk.state === 'healthy' && slowerForMs >= SLOW_PERIOD_MS ? 'impaired' : member.disk.state;
  }

  stateOf(member: FollowerProgress, nowMs: number): FollowerState {
    if (nowMs - member.lastReplyMs >= this.#thresholdMs) return 'gone';
    return this.lagMs(member, nowMs) >= this.#thresholdMs ? 'behind' : 'upToDate';
  }

  /** Returns the age of the oldest entry that a member is missing. */
  lagMs({ match }: Pick<FollowerProgress, 'match'>, nowMs: number): number {
    const sample = this.#samples.find(({ lastIndex }) => lastIndex > match);
    return sample === undefined ? 0 : nowMs - sample.ms;
  }

  #updateState(id: ServerId, member: FollowerProgress, lastIndex: number, nowMs: number): void {
    const state = this.stateOf(member, nowMs);
    const seen = this.#records.getOrInsert(id, { state, sinceMs: nowMs, loggedState: 'upToDate', slowerForMs: 0 });
    if (seen.state !== state) {
      seen.state = state;
      seen.sinceMs = nowMs;
    }
    if (seen.loggedState === state || nowMs - seen.sinceMs < LOG_AFTER_MS) return;
    const peer = `${id} ${member.peer.address}`;
    if (state === 'gone') {
      const silentSeconds = Math.round((nowMs - member.lastReplyMs) / 1000);
      this.#logger.warn({ peer, silentSeconds }, 'a member is gone');
    } else if (state === 'behind') {
      const entries = lastIndex - member.match;
      if (seen.loggedState === 'gone') this.#logger.info({ peer, entries }, 'a member is back, and catches up');
      else this.#logger.warn({ peer, entries }, 'a member is behind');
    } else {
      this.#logger.info({ peer }, seen.loggedState === 'gone' ? 'a member is back' : 'a member has caught up');
    }
    seen.loggedState = state;
  }
}

/** Drops each sample whose neighbors are close together relative to their age. */
function downsample(samples: readonly Sample[], nowMs: number): Sample[] {
  const kept: Sample[] = [];
  for (const [position, sample] of samples.entries()) {
    const next = samples[position + 1];
    const previous = kept.at(-1);
    const isNeeded =
      next === undefined || previous === undefined || next.ms - previous.ms > (nowMs - next.ms) / LAG_PRECISION;
    if (isNeeded) kept.push(sample);
  }
  return kept;
}
