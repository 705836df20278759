/**
 * Lets a follower leave a base snapshot to another member. All members find the same gap when an archive is enabled or a
 * long outage ends, but one upload closes it. A follower takes over only if no upload progresses and the gap is still open.
 * It judges by the archive itself, because it may not share the location with the others.
 */

import { messageOf } from '../../../base/lib/errors.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { MINUTE_MS, type ArchiverOptions } from '../archived-node.ts';
import { buildChain, gapsIn } from '../read/chain.ts';
import type { Timeline } from '../read/timeline.ts';

const CHECK_INTERVAL_MS = MINUTE_MS / 4;
/**
 * The follower with the lowest ID takes over after this many checks without progress, the next one after twice as many, and so
 * on. Failed checks do not count, or all followers would take over together after an outage.
 */
const CHECKS_BEFORE_TAKEOVER = 4;
/** How many of the newest snapshots may be uploads in progress. */
const WATCHED_SNAPSHOTS = 3;

export interface StandbyDependencies {
  readonly timeline: () => Timeline;
  readonly isResponsible: () => boolean;
  readonly takeOver: (index: LogIndex) => void;
}

export class SnapshotStandby {
  readonly #options: ArchiverOptions;
  readonly #deps: StandbyDependencies;
  /** The last entry of the gap, while this node waits. */
  #index: LogIndex | undefined = undefined;
  #progress: { readonly uploads: string; stalledChecks: number } | undefined = undefined;
  #nextCheckMs = 0;
  #wasResponsible = false;
  #isChecking = false;

  constructor(options: ArchiverOptions, dependencies: StandbyDependencies) {
    this.#options = options;
    this.#deps = dependencies;
  }

  /** Waits until entry `index` or a later one can be restored. */
  waitFor(index: LogIndex): void {
    this.#index = index;
  }

  /** Starts a check if one is due. Returns the monotonic time at which to call it again. */
  tick(): number {
    if (this.#index === undefined) return Infinity;
    const nowMs = this.#options.clock.monotonicMs();
    const isResponsible = this.#deps.isResponsible();
    if (nowMs < this.#nextCheckMs && isResponsible === this.#wasResponsible) return this.#nextCheckMs;
    this.#wasResponsible = isResponsible;
    this.#nextCheckMs = nowMs + CHECK_INTERVAL_MS;
    if (!this.#isChecking) void this.#check(this.#index);
    return this.#nextCheckMs;
  }

  /** Never rejects, because the chunk writer already reports archive outages. */
  async #check(index: LogIndex): Promise<void> {
    const timeline = this.#deps.timeline();
    this.#isChecking = true;
    try {
      if (!(await this.#isStalled(timeline)) && !this.#deps.isResponsible()) return;
      if (!(await isGapClosed(timeline, index))) this.#deps.takeOver(index);
      if (this.#index === index) this.#index = undefined;
      this.#progress = undefined;
    } catch (error) {
      this.#options.logger.debug({ error: messageOf(error) }, 'could not look for a base snapshot');
    } finally {
      this.#isChecking = false;
    }
  }

  async #isStalled(timeline: Timeline): Promise<boolean> {
    const { node } = this.#options;
    const uploads = await describeUploads(timeline);
    if (uploads === this.#progress?.uploads) this.#progress.stalledChecks++;
    else this.#progress = { uploads, stalledChecks: 0 };
    const { stalledChecks } = this.#progress;
    if (stalledChecks < CHECKS_BEFORE_TAKEOVER) return false;
    const members = await node.queryMembers();
    const earlier = members.filter(({ id, canArchive }) => canArchive && id < node.id && id !== node.leaderId);
    return stalledChecks >= (1 + earlier.length) * CHECKS_BEFORE_TAKEOVER;
  }
}

/** Returns a text that changes whenever an upload stores a part. */
async function describeUploads({ objects, snapshots }: Timeline): Promise<string> {
  const newest = (await snapshots.listAround(() => true)).slice(-WATCHED_SNAPSHOTS);
  const uploads = await Promise.all(newest.map(async ({ path }) => `${path}${(await objects.list(path)).length}`));
  return uploads.join();
}

async function isGapClosed(timeline: Timeline, index: LogIndex): Promise<boolean> {
  const first = ((await timeline.newestSnapshot())?.index ?? 0) + 1;
  return first > index || gapsIn(buildChain(await timeline.logBetween(first, index)), first, index).length === 0;
}
