/**
 * A seeded run in which an operator has accidents (`accidents.ts`; `npm run sim -- --kind health`). The run waits for
 * the documented time in which a fault may go unnoticed. Whenever `status` then says "healthy", the run tests that
 * claim (`checks.ts`). After an accident that was undone, the cluster must also become healthy again.
 *
 * `npm run stress -- mutants-health` puts bugs into the safeguards, and this simulation must find them.
 */

import { createHash } from 'node:crypto';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { randomStreamFor, type Disk } from '../../../src/base/simulation/index.ts';
import { Violation } from '../history.ts';
import { Paging } from '../paging.ts';
import type { SimulationOptions, SimulationReport } from '../simulation.ts';
import { World } from '../world.ts';
import { ACCIDENTS, DAY_MS, HOUR_MS, secretFrom, type Scene } from './accidents.ts';
import { checkAutoRestore, checkHistory, checkRestart, checkRestore, type Claim, type RestorePoint } from './checks.ts';
import { Site, Store, TABLE } from './site.ts';

export const DEFAULT_ACCIDENTS = 2;
/** Few heartbeats make simulated minutes cheap. The election timeout is 15 times as long. */
const LATENCY_MS = 400;
/** A member that is missing older entries is behind. */
const SETTLED_MS = 20 * LATENCY_MS;
const WRITE_MS = 20_000;
const RECOVERY_MS = 900_000;
/** How long a run waits after an accident that may need an operator. */
const PATIENCE_MS = 200_000;

interface HealthOptions extends SimulationOptions {
  /** Draw only this accident. The checks stay the same. */
  readonly accident?: string | undefined;
}

export async function simulateHealth(options: HealthOptions): Promise<SimulationReport> {
  const simulation = new HealthSimulation(options);
  const failure = await simulation.scheduler.run(simulation.run(), Infinity).then(
    () => undefined,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  return { seed: options.seed, failure, hash: simulation.hash.digest('hex'), counts: simulation.counts };
}

interface Write {
  readonly row: number;
  readonly acknowledgedMs: number;
  /** The highest commit index at that time. */
  readonly index: number;
}

class HealthSimulation extends World implements Scene {
  readonly counts: Record<string, number> = {};
  readonly hash: ReturnType<typeof createHash>;
  readonly site: Site;
  readonly random: SeededRandom;
  image: readonly Disk[] = [];
  readonly #steps: number;
  readonly #only: string | undefined;
  #writes: Write[] = [];
  #writesInImage = 0;
  #lastRow = 0;
  #restorePoints: RestorePoint[] = [];
  #accident = 'no accident';

  constructor(options: HealthOptions) {
    const { seed, onTrace, steps = DEFAULT_ACCIDENTS } = options;
    const hash = createHash('sha256');
    super(seed, what => {
      const line = `${this.scheduler.nowMs.toFixed(3)} ${what}`;
      hash.update(line);
      onTrace?.(line);
    });
    this.hash = hash;
    this.#steps = steps;
    this.#only = options.accident;
    const random = (this.random = randomStreamFor(seed, 'health'));
    const paging = Paging.of(options)?.options;
    this.site = new Site(this, {
      name: 'production',
      seed,
      nodes: random.pick([1, 3]),
      store: new Store(randomStreamFor(seed, 'objects')),
      secret: random.chance(0.5) ? secretFrom(random) : undefined,
      settings: {
        latencyMs: LATENCY_MS,
        snapshotThreshold: paging?.snapshotThreshold ?? random.pick([5, 1000]),
        snapshotTrailing: random.pick([1, 1000]),
        archive: random.chance(0.85) ? { to: 'archive' } : undefined,
        engine: { ...paging?.thresholds },
      },
    });
  }

  override connect(): never {
    throw new Error('this simulation uses the real client');
  }

  async run(): Promise<void> {
    const { site, random } = this;
    await site.bootstrap();
    await site.withClient(db => db.exec(TABLE), WRITE_MS);
    await this.write();
    await this.#awaitHealth(RECOVERY_MS, true);
    this.image = site.machines.map(({ host }) => host.files.disk.clone().disk);
    this.#writesInImage = this.#writes.length;
    await this.write();
    await this.sleep(5000);
    this.#restorePoints.push({ at: new Date(this.clientHost.clock.wallMs()), rows: this.#rowsUntil(Infinity) });
    await this.sleep(5000);
    // A base snapshot after the restore point gives retention something to delete.
    if (random.chance(0.3)) for (const ms of [DAY_MS, HOUR_MS, HOUR_MS]) await this.write().then(() => this.skip(ms));
    const has = { archive: site.options.settings.archive !== undefined, secret: site.secret !== undefined };
    const possible = Object.entries(ACCIDENTS).filter(
      ([name, { needs }]) => (needs === undefined || has[needs]) && name === (this.#only ?? name),
    );
    for (let step = 0; step < this.#steps && possible.length > 0; step++) {
      const [name, accident] = random.pick(possible);
      this.#accident = name;
      this.#count(name);
      await accident.happen(this);
      if (random.chance(0.7)) await this.write();
      const mustRecover = accident.isLasting !== true;
      if (!(await this.#awaitHealth(mustRecover ? RECOVERY_MS : PATIENCE_MS, mustRecover))) break;
    }
    site.destroy();
  }

  readonly write = async (mistake?: string): Promise<void> => {
    const { site, random } = this;
    const writing = site.withClient(async db => {
      if (mistake !== undefined) await db.exec(mistake).catch((error: unknown) => this.trace(String(error)));
      for (let count = 1 + random.below(8); count > 0; count--) {
        const row = ++this.#lastRow;
        await db.exec('INSERT INTO t VALUES (?, zeroblob(?))', [row, random.pick([10, 9000])], { timeoutMs: WRITE_MS });
        const index = Math.max(...site.machines.map(({ node }) => node?.metrics().commitIndex ?? 0));
        this.#writes.push({ row, acknowledgedMs: this.scheduler.nowMs, index });
      }
      if (random.chance(0.3)) await db.exec('UPDATE t SET filling = NULL; VACUUM', [], { timeoutMs: WRITE_MS });
    }, WRITE_MS);
    await this.answered(writing, 'writes', 20 * WRITE_MS).catch((error: unknown) => {
      if (!(error instanceof DqliteError)) throw error;
      this.trace(`a write has failed: ${error.message}`);
    });
  };

  readonly observe = async (noticeMs = 0): Promise<void> => {
    await this.sleep(noticeMs + this.random.float() * 2000);
    await this.#test();
  };

  readonly skip = async (ms: number): Promise<void> => {
    for (const { host } of this.site.machines) host.processor.pause(ms);
    await this.sleep(ms + 20_000);
  };

  readonly revertToImage = (): void => {
    this.#writes.length = this.#writesInImage;
    // Log indexes refer to the new history.
    this.#restorePoints = this.#restorePoints.filter(({ at }) => at instanceof Date);
  };

  readonly forgetHistory = (): void => {
    this.#restorePoints = [];
  };

  readonly keepRestorePoint = (): void => {
    this.#restorePoints.push({ at: this.#writes.at(-1)!.index, rows: this.#rowsUntil(Infinity) });
  };

  /** Polls at growing intervals, so that it also catches a cluster that has only just become healthy. */
  async #awaitHealth(limitMs: number, isRequired: boolean): Promise<boolean> {
    const endMs = this.scheduler.nowMs + limitMs;
    for (let pauseMs = 100; this.scheduler.nowMs < endMs; pauseMs = Math.min(2 * pauseMs, 20_000)) {
      await this.sleep(this.random.float() * pauseMs);
      if (await this.#test()) return true;
    }
    const { problems } = await this.site.status();
    if (isRequired) throw new Violation(`not healthy ${limitMs} ms after "${this.#accident}": ${problems.join('; ')}`);
    this.#count(`stayed unhealthy after: ${this.#accident}`);
    return false;
  }

  /** Returns whether the cluster reports that it is healthy. Rejects with `Violation` if that report is false. */
  async #test(): Promise<boolean> {
    const { site, random } = this;
    const askedMs = this.scheduler.nowMs;
    const status = await site.status();
    if (!status.isHealthy) {
      this.trace(`not healthy: ${status.problems.join('; ')}`);
      return false;
    }
    const claim: Claim = {
      site,
      status,
      rows: this.#rowsUntil(askedMs),
      archivedRows: this.#rowsUntil(askedMs - (status.archive?.lagMs ?? 0)),
      settledIndex: this.#writes.findLast(write => write.acknowledgedMs < askedMs - SETTLED_MS)?.index ?? 0,
    };
    this.#count(`tested after: ${this.#accident}`);
    // Each check copies what it needs before its first `await`, so all of them see the same moment.
    const checks = [checkRestart(claim).then(lost => this.#count(lost ? 'machines destroyed' : 'restarts'))];
    if (site.options.settings.archive !== undefined) {
      checks.push(checkRestore(claim).then(() => this.#count('restores')));
      const isWaiting = (row: number): boolean => claim.rows.includes(row) && !claim.archivedRows.includes(row);
      const points = this.#restorePoints.filter(({ rows }) => rows.every(row => !isWaiting(row)));
      checks.push(...points.map(point => checkHistory(claim, point).then(() => this.#count('earlier restore points'))));
      if (points.length > 0 && (this.counts['a clone runs with the same settings'] ?? random.chance(0.1))) {
        checks.push(checkAutoRestore(claim).then(did => this.#count(`automatic restores ${did ? 'done' : 'refused'}`)));
      }
    }
    await Promise.all(checks).catch((error: unknown) => {
      if (error instanceof Violation) error.message = `after "${this.#accident}": ${error.message}`;
      throw error;
    });
    return true;
  }

  #rowsUntil(timeMs: number): number[] {
    return this.#writes.filter(({ acknowledgedMs }) => acknowledgedMs < timeMs).map(({ row }) => row);
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
    this.trace(what);
  }
}
