/**
 * Tests whether a store lets only one of several concurrent creates succeed. Some servers check the condition when a request
 * begins and write when it ends, so they reject a later create, but let both voters win a claim.
 */

import { DqliteError } from '../../../base/lib/errors.ts';

/** An affected server loses only some of the races. */
const ROUNDS = 8;

/** Sends concurrent creates of one new object. Resolves with the results of those that did not fail. Never rejects. */
type Race = () => Promise<boolean[]>;

export class AtomicityTest {
  readonly #location: string;
  readonly #race: Race;
  #passedRounds = 0;
  #running: Promise<void> | undefined = undefined;
  /** Set when two creates have succeeded. It is final, because a repeated test would eventually pass by chance. */
  failure: DqliteError | undefined = undefined;

  constructor(location: string, race: Race) {
    this.#location = location;
    this.#race = race;
  }

  get isFinished(): boolean {
    return this.failure !== undefined || this.#passedRounds === ROUNDS;
  }

  get isRunning(): boolean {
    return this.#running !== undefined;
  }

  /** Runs the remaining rounds. Errors and throttling prove nothing, and leave the test unfinished. Never rejects. */
  run(): Promise<void> {
    return (this.#running ??= this.#runRounds().finally(() => (this.#running = undefined)));
  }

  async #runRounds(): Promise<void> {
    while (!this.isFinished) {
      const results = await this.#race();
      if (results.length < 2) return;
      if (results.filter(Boolean).length < 2) this.#passedRounds++;
      else this.failure = notAtomicError(this.#location);
    }
  }
}

const notAtomicError = (location: string): DqliteError =>
  new DqliteError(
    'CONFIGURATION',
    `the witness ${location} is not atomic: two concurrent creates of one object succeeded`,
    {
      hint: 'upgrade or replace the store (docs/guides/two-machines.md, "Stores"), then run "dqlite-node cluster witness" with its location',
    },
  );
