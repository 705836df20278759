/**
 * A paged cluster whose disks count as slow, which forces background fetches (`npm run sim -- --kind prefetch`).
 * Fetches fail or take long enough for their slots to be reused, leaders change, and writes are canceled while they
 * wait. `npm run stress -- mutants-prefetch` injects bugs that this simulation or a scenario must find.
 */

import { decodeUtf8 } from '../../src/base/lib/bytes.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { SQLITE_BUSY } from '../../src/base/lib/sqlite-codes.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import type { BackgroundReader } from '../../src/core/engine/database/page-fetcher.ts';
import { Engine, SqlError } from '../../src/core/engine/index.ts';
import { PendingResponse } from '../../src/core/engine/session/response.ts';
import { RunningRequest } from '../../src/core/engine/session/running-request.ts';
import { Session } from '../../src/core/engine/session/session.ts';
import { Flush, type PageFile } from '../../src/core/pages/index.ts';
import { simulateCluster } from './cluster-simulation.ts';
import { INSERT, Violation } from './history.ts';
import { watch } from './page-events.ts';
import type { SimulationOptions, SimulationReport } from './simulation.ts';

const FAULT_RATE = 0.03;
const CANCEL_RATE = 0.1;
const STALL_RATE = 0.01;
const MAX_STALL_MS = 1500;

export async function simulatePrefetching(options: SimulationOptions): Promise<SimulationReport> {
  const faults = new FetchFaults(randomStreamFor(options.seed, 'prefetching'));
  const restores = [faults.slowDownDisks(), faults.cancelWrites(), ...faults.countEvents()];
  try {
    const report = await simulateCluster({ ...options, paged: true });
    return { ...report, failure: faults.violation ?? report.failure, counts: { ...report.counts, ...faults.counts } };
  } finally {
    for (const restore of restores) restore();
  }
}

/** The public methods patch classes, and return functions that restore them. */
class FetchFaults {
  readonly counts: Record<string, number> = {};
  violation: Violation | undefined = undefined;
  readonly #random: SeededRandom;

  constructor(random: SeededRandom) {
    this.#random = random;
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }

  slowDownDisks(): () => void {
    const { usePageFile } = Engine.prototype;
    const unreliable = this.#unreliable.bind(this);
    Engine.prototype.usePageFile = function (file, sync, reader) {
      usePageFile.call(this, file, sync, reader && unreliable(reader, this, file));
      if (this.fetcher !== undefined) this.fetcher.isDiskSlow = () => true;
    };
    return () => (Engine.prototype.usePageFile = usePageFile);
  }

  #unreliable(reader: BackgroundReader, { clock }: Engine, file: PageFile): BackgroundReader {
    const random = this.#random;
    /** The slots that were written since their latest fetch began. */
    const written = new Set<number>();
    const [write, cacheFetched] = [file.write.bind(file), file.cacheFetched.bind(file)];
    file.write = (slots, ...rest) => {
      for (const slot of slots) written.add(slot);
      return write(slots, ...rest);
    };
    file.cacheFetched = (location, content) => {
      if (written.has(location.slot))
        this.violation ??= new Violation('a fetch cached the old content of a reused slot');
      this.#count('fetched slots');
      cacheFetched(location, content);
    };
    const read = async (target: Uint8Array, slot: number): Promise<void> => {
      written.delete(slot);
      await reader.read(target, slot);
      if (random.chance(STALL_RATE))
        await new Promise<void>(resolve => clock.setTimer(random.below(MAX_STALL_MS), resolve));
      if (written.has(slot)) this.#count('slots reused during a fetch');
      if (!random.chance(FAULT_RATE)) return;
      this.#count('failed fetches');
      target.fill(0);
      if (random.chance(0.5)) throw new Error('a simulated read error');
    };
    return { permits: reader.permits, read };
  }

  /** Uses an error that workers accept at any time. They then check that the write never appears. */
  cancelWrites(): () => void {
    const { stop } = RunningRequest.prototype;
    const { execute } = Session.prototype;
    const count = this.#count.bind(this);
    const random = this.#random;
    RunningRequest.prototype.stop = function (reason, error) {
      if (reason !== 'workCanceled') return stop.call(this, reason, error);
      if (this.response.state !== 'waitingForPages') return false;
      count('writes canceled during a fetch');
      return stop.call(this, reason, new SqlError(SQLITE_BUSY, 'database is locked'));
    };
    Session.prototype.execute = function (request, sink) {
      execute.call(this, request, sink);
      if (this.inTransaction || decodeUtf8(request.sql) !== INSERT || !random.chance(CANCEL_RATE)) return;
      const { meter, engine } = this.client;
      engine.clock.defer(() => meter !== undefined && meter === this.client.meter && this.cancelWork('canceled'));
    };
    return () => {
      RunningRequest.prototype.stop = stop;
      Session.prototype.execute = execute;
    };
  }

  countEvents(): (() => void)[] {
    const { failNow } = PendingResponse.prototype;
    const count = this.#count.bind(this);
    PendingResponse.prototype.failNow = function (error) {
      if (this.state === 'waitingForPages' && error.message === 'not leader') count('leaders deposed during a fetch');
      failNow.call(this, error);
    };
    return [
      () => (PendingResponse.prototype.failNow = failNow),
      watch(Flush, 'uncachedTables', tables => tables.length > 0 && count('flushes that fetch page tables')),
    ];
  }
}
