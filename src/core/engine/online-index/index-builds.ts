/** The online index builds of a leader. One runs at a time, and the others wait without a lock or a thread. */

import type { Threads } from '../../../base/host/types.ts';
import { SQLITE_MISUSE } from '../../../base/lib/sqlite-codes.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { WriteRunners } from '../runners/write-runners.ts';
import type { ClientState } from '../session/client-state.ts';
import { STEP_LIMITS } from './build-steps.ts';
import { BuildThread } from './build-thread.ts';
import { IndexBuild } from './index-build.ts';
import type { IndexScript, StepLimits } from './messages.ts';
import { buildRejection } from './step-runner.ts';

export class IndexBuilds {
  /** The limits of the builds that are added from now on. Tests use small ones. */
  stepLimits: StepLimits = STEP_LIMITS;
  readonly #threads: Threads;
  readonly #runners: WriteRunners;
  #waiting: IndexBuild[] = [];
  #running: { readonly build: IndexBuild; readonly exited: Promise<void> } | undefined = undefined;

  constructor(threads: Threads, runners: WriteRunners) {
    this.#threads = threads;
    this.#runners = runners;
  }

  /** The builds that have not ended, in order of arrival. */
  get active(): IndexBuild[] {
    const all = this.#running === undefined ? this.#waiting : [this.#running.build, ...this.#waiting];
    return all.filter(({ hasEnded }) => !hasEnded);
  }

  /** Queues a build. Throws SqlError. */
  add(client: ClientState, script: IndexScript): IndexBuild {
    const rejection = buildRejection(client);
    if (rejection !== undefined) throw rejection;
    if (client.inTransaction) throw new SqlError(SQLITE_MISUSE, 'an index build cannot start inside a transaction');
    const build = new IndexBuild(client, script, this.stepLimits);
    this.#waiting.push(build);
    this.#startNext();
    return build;
  }

  /** Resolves when no thread can write to the page file. The engine must be closed. */
  async whenStopped(): Promise<void> {
    await this.#running?.exited;
  }

  #startNext(): void {
    this.#waiting = this.#waiting.filter(({ hasEnded }) => !hasEnded);
    const build = this.#running === undefined ? this.#waiting.shift() : undefined;
    if (build === undefined) return;
    const exited = build
      .run((script, failed) => new BuildThread(this.#threads, this.#runners, script, build.stepLimits, failed))
      .finally(() => {
        this.#running = undefined;
        this.#startNext();
      });
    this.#running = { build, exited };
  }
}
