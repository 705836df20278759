/** The node's handle to the thread of an index build. A build has its own thread, so it never holds the lock while it waits for one. */

import type { Threads } from '../../../base/host/types.ts';
import type { SqlError } from '../../sqlite/index.ts';
import { errorOf } from '../runners/read-messages.ts';
import { RunnerThread } from '../runners/runner-thread.ts';
import { INDEX_BUILD_SLOT, type WriteRunners } from '../runners/write-runners.ts';
import { main } from './index-program.ts';
import type {
  BuildStep,
  FromBuildThread,
  IndexScript,
  BuildStepResult,
  StepLimits,
  ToBuildThread,
} from './messages.ts';

const PROGRAM = {
  module: new URL('./index-program.js', import.meta.url).href,
  main,
  hasSmallHeap: true,
};

export class BuildThread extends RunnerThread<ToBuildThread, FromBuildThread> {
  /** Resolves when the thread has exited. */
  readonly exited: Promise<void>;
  #resolveExited!: () => void;
  readonly #runners: WriteRunners;
  readonly #failed: (error: SqlError) => void;
  #running: { readonly job: number; readonly done: (result: BuildStepResult) => void } | undefined = undefined;
  #isClosed = false;

  /** The thread shares the limits of `runners`. `failed` is called if a step fails or the thread exits, unless it was closed. */
  constructor(
    threads: Threads,
    runners: WriteRunners,
    script: IndexScript,
    stepLimits: StepLimits,
    failed: (error: SqlError) => void,
  ) {
    super(threads, PROGRAM, runners.clock);
    this.exited = new Promise(resolve => (this.#resolveExited = resolve));
    this.#runners = runners;
    this.#failed = failed;
    const { limits, spill, tempUsed, options } = runners;
    const { maxSchemaBytes, maxStatementMs } = options;
    const settings = { limits, spill, tempUsed, slot: INDEX_BUILD_SLOT, maxSchemaBytes, maxStatementMs };
    this.post({ kind: 'begin', script, stepLimits, control: this.control, ...settings });
  }

  run(step: Omit<BuildStep, 'kind' | 'job'>, done: (result: BuildStepResult) => void): void {
    const job = this.#runners.nextJobNumber();
    this.#running = { job, done };
    this.post({ kind: 'step', job, ...step });
    this.startWatchdog(job, Infinity);
  }

  /** Interrupts the running step, if any, and stops the thread. */
  close(): void {
    this.#isClosed = true;
    if (this.#running === undefined) this.stop();
    else this.interrupt(this.#running.job);
  }

  protected received(reply: FromBuildThread): void {
    const { done } = this.#running!;
    this.#running = undefined;
    this.stopWatchdog();
    if (this.#isClosed) this.stop();
    else if (reply.kind === 'failed') this.#failed(errorOf(reply.failure));
    else done(reply);
  }

  protected ended(error: Error | undefined): void {
    Atomics.store(this.#runners.tempUsed, INDEX_BUILD_SLOT, 0);
    this.#running = undefined;
    this.#resolveExited();
    if (!this.#isClosed) this.#failed(this.exitError(error));
  }
}
