/** The messages between the node's thread and the thread of an index build. */

import type { PackedPages, SpaceUsage } from '../../pages/index.ts';
import type { EngineOptions } from '../options.ts';
import type { RunnerFailure } from '../runners/read-messages.ts';
import type { WriteBase, WriteSettings } from '../runners/write-messages.ts';

/** The client's statements. They commit together. */
export interface IndexScript {
  /** Statements that record the migration. */
  readonly record: string;
  /** CREATE INDEX statements. */
  readonly indexes: string;
  readonly strictNames: boolean;
}

/**
 * `build` creates the indexes privately. `stage` returns a commit that stores some of their pages as free pages. `finish`
 * brings them up to date, and returns the last commit unless too many pages are not staged. The node may discard any commit.
 */
export type StepAction = 'build' | 'stage' | 'finish';

export interface BuildStep {
  readonly kind: 'step';
  readonly job: number;
  readonly action: StepAction;
  readonly base: WriteBase;
  readonly wallMs: number;
  /** The pages that other commits have written since the previous step, and those of a discarded staging commit. */
  readonly changed: Int32Array;
}

export type ScriptLimits = Pick<EngineOptions, 'maxSchemaBytes' | 'maxStatementMs'>;

export interface StepLimits {
  /** The most index pages in a staging commit. */
  readonly stagingPages: number;
  /** The most index pages in the last commit. */
  readonly lastPages: number;
}

export type BuildSettings = ScriptLimits & Pick<WriteSettings, 'limits' | 'spill' | 'control' | 'tempUsed' | 'slot'>;

export type ToBuildThread =
  | ({ readonly kind: 'begin'; readonly script: IndexScript; readonly stepLimits: StepLimits } & BuildSettings)
  | BuildStep;

export interface BuildStepResult {
  /** A commit on the step's version. It has passed the checker. */
  readonly commit?: (PackedPages & { readonly usage: SpaceUsage }) | undefined;
  /** The number of index pages that are staged, once `commit` is published. */
  readonly stagedPages: number;
  /** The size of the indexes after `build`, in pages. */
  readonly builtPages: number;
  /** After `stage`: whether pages remain. After `finish`: whether more remain than fit one staging commit. */
  readonly needsStaging: boolean;
}

export type FromBuildThread =
  | ({ readonly kind: 'done' } & BuildStepResult)
  | { readonly kind: 'failed'; readonly failure: RunnerFailure };
