/** Observes the online index builds of all simulated nodes: their steps, their errors, and the resources that they hold. */

import { BuildThread } from '../../../src/core/engine/online-index/build-thread.ts';
import { IndexBuilds } from '../../../src/core/engine/online-index/index-builds.ts';
import type { StepLimits } from '../../../src/core/engine/online-index/messages.ts';
import { StepRunner } from '../../../src/core/engine/online-index/step-runner.ts';
import { RunnerPages } from '../../../src/core/engine/session/runner-pages.ts';
import type { ClusterWorld } from '../cluster-world.ts';
import { Violation } from '../history.ts';
import { watch } from '../page-events.ts';

export type BuildEvent = 'step starts' | 'staging commit' | 'last step starts' | 'last commit';

/** A node does not expose its engine, so this sets the limits when a build arrives. Returns a function that ends that. */
function limitSteps(limits: () => StepLimits | undefined): () => void {
  const { add } = IndexBuilds.prototype;
  IndexBuilds.prototype.add = function (this: IndexBuilds, ...values) {
    this.stepLimits = limits() ?? this.stepLimits;
    return add.apply(this, values);
  };
  return () => (IndexBuilds.prototype.add = add);
}

export class BuildWatch {
  onEvent: (event: BuildEvent) => void = () => {};
  /** If set, the limits of the next builds on any node. */
  stepLimits: StepLimits | undefined = undefined;
  readonly #threads = new Set<BuildThread>();
  /** Includes the versions of write runners. */
  readonly #lentVersions = new Set<RunnerPages>();
  readonly #restores: readonly (() => void)[];

  /** The caller must call `close`. */
  constructor(world: ClusterWorld) {
    this.#restores = [
      limitSteps(() => this.stepLimits),
      watch(RunnerPages, 'shareVersion', (_, pages) => this.#lentVersions.add(pages)),
      watch(RunnerPages, 'release', (_, pages) => this.#lentVersions.delete(pages)),
      watch(BuildThread, 'run', (_, thread) => {
        if (!this.#threads.has(thread)) void thread.exited.then(() => this.#threads.delete(thread));
        this.#threads.add(thread);
        this.onEvent('step starts');
      }),
      watch(StepRunner, 'runLocked', (running, _, [action]) => {
        if (action === 'finish') this.onEvent('last step starts');
        running.then(
          ({ outcome }) => outcome && this.onEvent(action === 'stage' ? 'staging commit' : 'last commit'),
          () => {},
        );
      }),
      // The client misses this error if it has lost its connection.
      watch(StepRunner, 'abort', (_, __, [cause]) => {
        const { message } = cause as Error;
        if (message.includes('its check failed')) world.violated(new Violation(message));
      }),
    ];
  }

  get held(): { readonly threads: number; readonly versions: number } {
    return { threads: this.#threads.size, versions: this.#lentVersions.size };
  }

  /** Must be called when the leader's process ends, because it releases nothing. */
  forgetHeld(): void {
    this.#threads.clear();
    this.#lentVersions.clear();
  }

  close(): void {
    for (const restore of this.#restores) restore();
  }
}
