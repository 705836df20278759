/** Runs the phases of one round on one system. */

import { setTimeout as sleep } from 'node:timers/promises';
import { repeat, timed, type Plan } from '../plan.ts';
import { startCpuClocks } from '../processes.ts';
import { percentile } from '../tables.ts';
import { CALLERS, CONNECTIONS, type System } from './system.ts';
import type { Volumes } from './volume.ts';
import type { Calls } from './workload.ts';

/** In the order in which they run. */
export const PHASES = [
  'backup',
  'steady',
  'scan',
  'read',
  'update',
  'insert',
  'transaction',
  'optimistic',
  'join',
  'failover',
] as const;
export type Phase = (typeof PHASES)[number];

/** Latencies are in milliseconds. The last three are per call, on the leader. */
export type Metric = 'rate' | 'seconds' | 'p99' | 'hotP99' | 'writeP99' | 'readP99' | 'reads' | 'writes' | 'cpuUs';
export type Metrics = Partial<Record<Metric, number>>;
export type RoundResult = Partial<Record<Phase, Metrics>>;

type Call = () => Promise<unknown>;

/** Calls per second. */
export const STEADY_RATES = { transactions: 60, coldReads: 120, hotReads: 100 };
/** The calls that fill the caches before a phase, for each megabyte of the default size. */
const CACHE_FILLING_CALLS = { read: 50, write: 7.5, failover: 25 };
export const DEFAULT_MEGABYTES = 400;
const WARM_UP_ROWS = 2000;
/** Updates and inserts run for `--seconds`, which covers a flush cycle. The other phases run for these fractions of it. */
const DURATION = { steady: 1 / 2, short: 1 / 3, failover: 1 / 6, warmUp: 1 / 9, ramp: 1 / 18 };

function p99Of(timesMs: number[]): number {
  timesMs.sort((a, b) => a - b);
  return percentile(timesMs, 0.99) / 1000;
}

/** Starts calls on a fixed schedule until `work` ends. Returns their latencies, which count from the scheduled start. */
export async function offerDuring(work: Promise<unknown>, perSecond: number, call: Call): Promise<number[]> {
  const ended = new AbortController();
  const calls = [work.finally(() => ended.abort())];
  const timesMs: number[] = [];
  const intervalMs = 1000 / perSecond;
  const startMs = performance.now() + Math.random() * intervalMs;
  for (let index = 0; !ended.signal.aborted; index++) {
    const dueMs = startMs + index * intervalMs;
    while (performance.now() < dueMs) await sleep(Math.max(0, dueMs - performance.now()));
    calls.push(call().then(() => timesMs.push(performance.now() - dueMs)));
  }
  await Promise.all(calls);
  return timesMs;
}

/** Runs each kind of call for `seconds`. */
export async function warmUp({ db, optimistic = db }: System, calls: Calls, seconds: number): Promise<void> {
  await repeat(CONNECTIONS, { calls: CONNECTIONS }, () => calls.hotRead(db));
  await repeat(CALLERS, { seconds }, () => calls.coldRead(db));
  await repeat(CALLERS, { seconds }, () => calls.transaction(optimistic, WARM_UP_ROWS));
  await repeat(CALLERS, { seconds }, () => calls.transaction(db, WARM_UP_ROWS));
}

export class Round {
  readonly #system: System;
  readonly #volumes: Volumes;
  readonly #calls: Calls;
  readonly #plan: Plan;
  readonly #result: RoundResult = {};

  constructor(system: System, volumes: Volumes, calls: Calls, plan: Plan) {
    this.#system = system;
    this.#volumes = volumes;
    this.#calls = calls;
    this.#plan = plan;
  }

  async run(): Promise<RoundResult> {
    const { workloads } = this.#plan;
    await warmUp(this.#system, this.#calls, DURATION.warmUp * this.#plan.seconds);
    if (!workloads.includes('backup')) await this.#system.backUp();
    for (const phase of PHASES.filter(name => workloads.includes(name))) {
      await this.#system.settle?.(phase === 'backup' || phase === 'join' ? 'copy' : 'calls');
      console.error(`  ${phase}`);
      this.#result[phase] = await this.#measure(phase);
    }
    return this.#result;
  }

  async #measure(phase: Phase): Promise<Metrics> {
    const system = this.#system;
    const calls = this.#calls;
    const { db, optimistic } = system;
    const { seconds } = this.#plan;
    switch (phase) {
      case 'backup':
        return this.#underSteadyLoad(() => system.backUp());
      case 'steady':
        return this.#underSteadyLoad(() => sleep(1000 * DURATION.steady * seconds));
      case 'scan':
        return { seconds: (await this.#volumes.limited(() => timed(() => calls.scan(db)))) / 1000 };
      case 'read':
        return this.#throughput(() => calls.coldRead(db), DURATION.short * seconds, CACHE_FILLING_CALLS.read);
      case 'update':
        return this.#throughput(() => calls.update(db), seconds, CACHE_FILLING_CALLS.write);
      case 'insert':
        return this.#throughput(() => calls.insert(db), seconds, CACHE_FILLING_CALLS.write);
      case 'transaction':
        return this.#throughput(() => calls.transaction(db), DURATION.short * seconds);
      case 'optimistic':
        if (optimistic === undefined) return this.#result.transaction ?? this.#measure('transaction');
        return this.#throughput(() => calls.transaction(optimistic), DURATION.short * seconds);
      case 'join':
        return this.#underSteadyLoad(() => system.copyToNewMember());
      case 'failover':
        return this.#afterFailover();
    }
  }

  #underSteadyLoad(work: Call): Promise<Metrics> {
    const calls = this.#calls;
    const { db } = this.#system;
    return this.#volumes.limited(async () => {
      const elapsedMs = timed(work);
      const [writeP99, readP99, hotP99] = await Promise.all([
        offerDuring(elapsedMs, STEADY_RATES.transactions, () => calls.transaction(db)).then(p99Of),
        offerDuring(elapsedMs, STEADY_RATES.coldReads, () => calls.coldRead(db)).then(p99Of),
        offerDuring(elapsedMs, STEADY_RATES.hotReads, () => calls.hotRead(db)).then(p99Of),
      ]);
      return { seconds: (await elapsedMs) / 1000, writeP99, readP99, hotP99 };
    });
  }

  async #throughput(call: Call, seconds: number, fillingCalls = 0): Promise<Metrics> {
    await this.#fillCaches(call, fillingCalls);
    return this.#volumes.limited(async () => {
      await repeat(CALLERS, { seconds: DURATION.ramp * this.#plan.seconds }, call);
      return this.#saturate(call, seconds);
    });
  }

  async #afterFailover(): Promise<Metrics> {
    const call: Call = () => this.#calls.workingSetRead(this.#system.db);
    await this.#fillCaches(call, CACHE_FILLING_CALLS.failover);
    return this.#volumes.limited(async () => {
      await this.#system.failOver();
      await repeat(CONNECTIONS, { calls: CONNECTIONS }, call);
      return this.#saturate(call, DURATION.failover * this.#plan.seconds);
    });
  }

  /** Both systems get the same number of calls, while the volumes have no limits. */
  async #fillCaches(call: Call, perMegabyte: number): Promise<void> {
    await repeat(CALLERS, { calls: perMegabyte * Math.min(this.#plan.size, DEFAULT_MEGABYTES) }, call);
  }

  /** Runs all callers without pauses, and a reader of cached rows at a fixed rate. */
  async #saturate(call: Call, seconds: number): Promise<Metrics> {
    const { directory, pid } = await this.#system.leader();
    const before = this.#volumes.operations(directory);
    const cpuUs = startCpuClocks([pid]);
    const timesMs: number[] = [];
    const load = repeat(CALLERS, { seconds }, async () => {
      const startMs = performance.now();
      await call();
      timesMs.push(performance.now() - startMs);
    });
    const hotP99 = await offerDuring(load, STEADY_RATES.hotReads, () => this.#calls.hotRead(this.#system.db)).then(
      p99Of,
    );
    const { calls, rate } = await load;
    const after = this.#volumes.operations(directory);
    if (after.writes === 0) throw new Error(`the server of ${directory} bypasses the modeled volume`);
    return {
      rate,
      p99: p99Of(timesMs),
      hotP99,
      reads: (after.reads - before.reads) / calls,
      writes: (after.writes - before.writes) / calls,
      cpuUs: cpuUs()[0]! / calls,
    };
  }
}
