/**
 * Months of a cluster's archive on simulated time, with leader changes, outages and retention, in a store whose
 * requests take 100 ms. Measures what each month costs, and checks restores along the way.
 */

import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { parseChunkName, parseMergedName } from '../../src/recovery/archive/format/names.ts';
import { ArchiveWorld, type Checkpoint } from './archive-world.ts';

export interface Months {
  readonly count: number;
  /** The length of a month, and the retention period. */
  readonly days: number;
  readonly commitEveryMs: number;
  /** The wall-clock time at which the run begins. */
  readonly startMs?: number;
}

export interface Month {
  readonly requestsPerHour: number;
  /** Of the whole process after garbage collection, without the stored objects. */
  readonly memoryBytes: number;
  /** From commit to durability, outside of outages. */
  readonly meanLagMs: number;
  readonly maxLagMs: number;
  readonly objects: number;
  readonly bytes: number;
  /** Simulated time, so it counts round trips and no CPU time. */
  readonly restoreMs: number;
}

/** The simulated store adds up to 30 ms for the response. */
const LATENCY_MS = 85;
const ELECTION_MS = 500;
const OUTAGE_MS = 10 * MINUTE_MS;
const LEADER_CHANGES = 30;
const OUTAGE_EVERY = 10;
const CHECKPOINTS = 100;
const RESTORES = 10;

export class MonthsRun {
  readonly world: ArchiveWorld;
  readonly #months: Months;
  readonly #startMs: number;
  #checkpoints: Checkpoint[] = [];
  /** Commit times of entries that are not archived yet. */
  readonly #waiting = new Map<number, number>();
  #tally = { requests: 0, lagMs: 0, lags: 0, maxLagMs: 0 };
  #calmFromMs = 0;
  #commits = 0;

  constructor(months: Months) {
    const { days, startMs } = months;
    const world = (this.world = new ArchiveWorld({ seed: 1, days, startMs, oddities: 0.01, hasInlineThreads: true }));
    this.#months = months;
    this.#startMs = world.scheduler.nowMs;
    world.objects.delayMs = () => LATENCY_MS;
    world.objects.onServed = ({ kind, names, caller }) => {
      if (caller === 'restore') return;
      this.#tally.requests++;
      const chunk = kind === 'write' ? parseChunkName(names[0]!.split('/')[2]!) : undefined;
      for (const [index, ms] of chunk === undefined ? [] : this.#waiting) {
        if (index > chunk!.last) break;
        this.#waiting.delete(index);
        const lagMs = world.scheduler.nowMs - ms;
        if (world.scheduler.nowMs < this.#calmFromMs) continue;
        this.#tally.lags++;
        this.#tally.lagMs += lagMs;
        this.#tally.maxLagMs = Math.max(this.#tally.maxLagMs, lagMs);
      }
    };
  }

  /** Runs all months, and checks that the last one costs at most a tenth more than the second. */
  async run(onMonth: (month: Month, number: number) => void): Promise<void> {
    const months: Month[] = [];
    for (let number = 1; number <= this.#months.count; number++) {
      months.push(await this.month(number));
      onMonth(months.at(-1)!, number);
    }
    for (const key of ['requestsPerHour', 'memoryBytes', 'meanLagMs'] as const) {
      assert.ok(
        months.at(-1)![key] <= 1.1 * months[1]![key],
        `${key} grew from ${months[1]![key]} to ${months.at(-1)![key]}`,
      );
    }
    for (const { maxLagMs } of months) assert.ok(maxLagMs < 2000, `an entry waited ${maxLagMs} ms`);
  }

  async month(number: number): Promise<Month> {
    const { world } = this;
    const monthMs = this.#months.days * DAY_MS;
    const month = await world.run(async () => {
      this.#tally = { requests: 0, lagMs: 0, lags: 0, maxLagMs: 0 };
      for (let part = 1; part <= LEADER_CHANGES; part++) {
        await this.writeUntil((number - 1 + part / LEADER_CHANGES) * monthMs - 1);
        if (part < LEADER_CHANGES) await this.#disturb(part);
      }
      const { requests, lagMs, lags, maxLagMs } = this.#tally;
      const restoreMs = await this.restoreMs();
      await this.#checkRestores();
      const bytes = [...world.objects.stored.values()].reduce((sum, object) => sum + object.bytes.length, 0);
      return {
        ...{ requestsPerHour: Math.round(requests / (monthMs / HOUR_MS)) },
        ...{ meanLagMs: Math.round(lagMs / lags), maxLagMs: Math.round(maxLagMs) },
        ...{ objects: world.objects.stored.size, bytes, restoreMs },
      };
    });
    return { ...month, memoryBytes: (await usedMemory()) - month.bytes };
  }

  /** Commits on schedule, until this long after the start. */
  async writeUntil(elapsedMs: number): Promise<void> {
    const { world } = this;
    const { commitEveryMs, days } = this.#months;
    const now = (): number => world.scheduler.nowMs - this.#startMs;
    while ((this.#commits + 1) * commitEveryMs <= elapsedMs) {
      await world.sleep(++this.#commits * commitEveryMs - now());
      this.#commit();
      if (world.random.chance((CHECKPOINTS * commitEveryMs) / (days * DAY_MS)))
        this.#checkpoints.push(world.checkpoint());
    }
    await world.sleep(elapsedMs - now());
  }

  /** Returns how long a restore of the newest entry takes. */
  async restoreMs(): Promise<number> {
    const { world } = this;
    await world.sleep(2000);
    const startMs = world.scheduler.nowMs;
    await world.assertRestores(world.checkpoint(), undefined);
    return Math.round(world.scheduler.nowMs - startMs);
  }

  #commit(): void {
    this.world.commit();
    this.#waiting.set(this.world.lastIndex, this.world.scheduler.nowMs);
  }

  /** Kills the leader just after a commit that it has not archived. Sometimes the store then fails for a while. */
  async #disturb(part: number): Promise<void> {
    const { world } = this;
    const old = world.leader!;
    this.#commit();
    old.kill();
    await world.sleep(ELECTION_MS);
    world.elect(world.nodes[Number(old.id) % world.nodes.length]!);
    old.start();
    if (part % OUTAGE_EVERY !== 1) return;
    this.#calmFromMs = world.scheduler.nowMs + OUTAGE_MS + 2 * MINUTE_MS;
    world.objects.faults = { failureRate: 1, listLagMs: 0 };
    world.clock.setTimer(OUTAGE_MS, () => (world.objects.faults = { failureRate: 0, listLagMs: 0 }));
  }

  /** Retention can remove only what precedes a base snapshot, and those are a day apart. */
  async #checkRestores(): Promise<void> {
    const { world } = this;
    const goneMs = world.promisedFromMs - DAY_MS - 4 * HOUR_MS - this.#months.commitEveryMs;
    for (const path of [...world.paths('log'), ...world.paths('merged')]) {
      const { fromMs = Infinity } = parseChunkName(path.split('/')[2]!) ?? parseMergedName(path.split('/')[2]!) ?? {};
      assert.ok(fromMs > goneMs, `${path} has expired`);
    }
    const expired = this.#checkpoints.findLast(({ timeMs }) => timeMs < goneMs);
    if (expired !== undefined) await assert.rejects(world.restore(expired.index), /is not in the archive/);
    this.#checkpoints = this.#checkpoints.filter(({ timeMs }) => timeMs >= world.promisedFromMs);
    for (let i = 0; i < RESTORES; i++) {
      const checkpoint = i === 0 ? this.#checkpoints[0]! : world.random.pick(this.#checkpoints);
      await world.assertRestores(checkpoint);
    }
    assert.equal(
      world.logged.get('THE DATABASES CANNOT BE RESTORED: the archive does not match the live databases'),
      undefined,
    );
    assert.equal(world.logged.get('entries are missing from the archive: writing a new base snapshot'), undefined);
  }
}

/** Node frees native memory and its own bookkeeping in later turns, so this collects several times. */
async function usedMemory(): Promise<number> {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  let least = Infinity;
  for (let i = 0; i < 5; i++) {
    collect();
    await setImmediate();
    const { heapUsed, arrayBuffers } = process.memoryUsage();
    least = Math.min(least, heapUsed + arrayBuffers);
  }
  return least;
}
