/** The code of an index build's thread. The thread has its own SQLite instance, and ends with the build. */

import type { ThreadHost, ThreadMain } from '../../../base/host/types.ts';
import { messageOf } from '../../../base/lib/errors.ts';
import { pageFileError, SharedMemoryBudget, Sqlite, SqlError } from '../../sqlite/index.ts';
import { failureOf, RunnerClock } from '../runners/runner-clock.ts';
import { BuildSteps } from './build-steps.ts';
import { buildError } from './errors.ts';
import type { BuildStep, FromBuildThread, BuildStepResult, ToBuildThread } from './messages.ts';

/** The thread's entry point. The first message is always `begin`. */
export const main: ThreadMain = (port, host) => {
  let program: IndexProgram;
  return message => {
    const request = message as ToBuildThread;
    if (request.kind === 'begin') {
      program = new IndexProgram(host, request);
      return;
    }
    const reply = program.receive(request);
    const commit = reply.kind === 'done' ? reply.commit : undefined;
    port.post(reply, commit === undefined ? [] : [commit.pages.buffer as ArrayBuffer]);
  };
};

class IndexProgram {
  readonly #host: ThreadHost;
  readonly #settings: ToBuildThread & { kind: 'begin' };
  readonly #clock: RunnerClock;
  readonly #sqlite: Sqlite;
  #steps: BuildSteps | undefined = undefined;

  constructor(host: ThreadHost, settings: ToBuildThread & { kind: 'begin' }) {
    const { control, limits, spill, tempUsed, slot } = settings;
    this.#host = host;
    this.#settings = settings;
    this.#clock = new RunnerClock(host, control);
    // The private transactions are never replicated.
    this.#sqlite = new Sqlite(this.#clock.environment(spill), { ...limits, maxTransactionBytes: Infinity });
    this.#sqlite.tempBudget = new SharedMemoryBudget(limits.tempBytes, tempUsed, slot);
  }

  receive(step: BuildStep): FromBuildThread {
    const sqlite = this.#sqlite;
    this.#clock.begin(step.job);
    this.#clock.wallMs = step.wallMs;
    try {
      const run = (): BuildStepResult => this.#run(step);
      return { kind: 'done', ...sqlite.run(() => sqlite.withTimeLimits({ maxStepMs: 0, timeoutScope: 'pages' }, run)) };
    } catch (cause) {
      // Any error ends only the build, because nothing of it is in use yet.
      const error = pageFileError(cause);
      return { kind: 'failed', failure: failureOf(error instanceof SqlError ? error : buildError(messageOf(error))) };
    }
  }

  #run(step: BuildStep): BuildStepResult {
    if (step.action !== 'build') return this.#steps!.run(step, this.#settings.stepLimits);
    const resources = { sqlite: this.#sqlite, openFile: this.#host.blockingFile, spareBuffers: [] };
    this.#steps = new BuildSteps(resources, step.base, this.#settings.script, this.#settings);
    return this.#steps.built;
  }
}
