/** Reports failed assertions of the archive. They do not stop the node, because its databases do not depend on the archive. */

import { AssertionError } from '../../base/lib/assert.ts';
import type { Finding } from '../../base/lib/finding.ts';
import { DAY_MS, type ArchiverOptions } from './archived-node.ts';

const VIOLATION_MESSAGE = 'an archive invariant was violated: report this bug';
/** Longer than the interval of any maintenance step, so that a recurring violation is reported without a break. */
const REPORT_MS = DAY_MS;

type ViolationOptions = Pick<ArchiverOptions, 'clock' | 'logger'>;

export class InvariantViolations {
  readonly #options: ViolationOptions;
  #last: { readonly invariant: string; readonly ms: number } | undefined = undefined;

  constructor(options: ViolationOptions) {
    this.#options = options;
  }

  get findings(): Finding[] {
    if (this.#last === undefined || this.#options.clock.monotonicMs() - this.#last.ms >= REPORT_MS) return [];
    const message = `an archive invariant was violated (${this.#last.invariant}): report this bug, and run "dqlite-node restore --list"`;
    return [{ kind: 'archive-invariant-violated', severity: 'problem', message }];
  }

  report({ message: invariant }: AssertionError): void {
    const { clock, logger } = this.#options;
    this.#last = { invariant, ms: clock.monotonicMs() };
    logger.error({ invariant }, VIOLATION_MESSAGE);
  }

  /** Runs `work`. If an assertion aborts it, reports that and resolves with undefined. */
  async guard<Result>(work: () => Result | Promise<Result>): Promise<Result | undefined> {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof AssertionError)) throw error;
      this.report(error);
      return undefined;
    }
  }
}
