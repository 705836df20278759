/** Shares the time of a search among its kinds, and counts their results. */

/** The distance between the first seeds of a kind's batches, so that no seed runs twice. */
export const SEEDS_PER_BATCH = 2000;

export interface Batch {
  readonly seed: number;
  /** Increases by one with each batch of the kind. Its start depends on the seed, so short searches cover different files. */
  readonly turn: number;
  /** How long a batch of variable length should run. */
  readonly shareMs: number;
}

export interface Failure {
  /** Reproduces the failure. */
  readonly command: string;
  readonly summary: string;
  readonly log: string;
}

/** A batch ends at its first failure. */
export interface BatchResult {
  readonly passed: number;
  readonly failure: Failure | undefined;
}

export interface SearchKind {
  readonly name: string;
  /** What its counts mean. */
  readonly unit: string;
  /** Its relative share of the time. */
  readonly weight: number;
  run(batch: Batch): Promise<BatchResult>;
}

export interface Tally {
  readonly kind: SearchKind;
  batches: number;
  running: number;
  spentMs: number;
  passed: number;
  failed: number;
}

export interface SearchOptions {
  readonly firstSeed: number;
  readonly durationMs: number;
  readonly jobs: number;
  readonly onFailure: (failure: Failure, kind: string, seed: number) => void;
}

export class Search {
  readonly tallies: readonly Tally[];
  readonly #options: SearchOptions;

  constructor(kinds: readonly SearchKind[], options: SearchOptions) {
    this.tallies = kinds.map(kind => ({ kind, batches: 0, running: 0, spentMs: 0, passed: 0, failed: 0 }));
    this.#options = options;
  }

  /** Runs each kind at least once. Batches that are running at the deadline finish. */
  async run(): Promise<void> {
    const endMs = performance.now() + this.#options.durationMs;
    const work = async (): Promise<void> => {
      while (performance.now() < endMs || this.tallies.some(({ batches }) => batches === 0)) {
        await this.#runBatch(this.#leastServed(), endMs);
      }
    };
    await Promise.all(Array.from({ length: this.#options.jobs }, work));
  }

  #leastServed(): Tally {
    const served = ({ spentMs, kind }: Tally): number => spentMs / kind.weight;
    return this.tallies.toSorted((a, b) => a.running - b.running || served(a) - served(b))[0]!;
  }

  async #runBatch(tally: Tally, endMs: number): Promise<void> {
    const { firstSeed, durationMs, jobs, onFailure } = this.#options;
    const startMs = performance.now();
    const totalWeight = this.tallies.reduce((sum, { kind }) => sum + kind.weight, 0);
    const shareMs = Math.min(endMs - startMs, (durationMs * jobs * tally.kind.weight) / totalWeight);
    const batch = { seed: firstSeed + tally.batches * SEEDS_PER_BATCH, turn: firstSeed + tally.batches, shareMs };
    tally.batches++;
    tally.running++;
    const { passed, failure } = await tally.kind.run(batch);
    tally.running--;
    tally.spentMs += performance.now() - startMs;
    tally.passed += passed;
    if (failure === undefined) return;
    tally.failed++;
    onFailure(failure, tally.kind.name, batch.seed + passed);
  }
}
