/** The steps of one build, on its thread. The builder plans each commit, and the checker judges its bytes. */

import { packPages, spaceUsage } from '../../pages/index.ts';
import type { WriteBase } from '../runners/write-messages.ts';
import { IndexBuilder } from './builder.ts';
import { CommitChecker } from './checker.ts';
import type { BuildStep, BuildStepResult, IndexScript, ScriptLimits, StepLimits } from './messages.ts';
import type { PlannedCommit } from './placement.ts';
import { PrivateDatabase, type Pages, type PrivateResources } from './private-database.ts';
import { ScriptRunner } from './script.ts';

type StepOutcome = Pick<BuildStepResult, 'commit' | 'needsStaging'>;

/** Four staging commits fill a trunk of the freelist. Each has 1 MiB. */
export const STEP_LIMITS: StepLimits = Object.freeze({ stagingPages: 254, lastPages: 1024 });

/**
 * After a step, the thread keeps reading three versions: that of the build, that of the latest `finish`, and that of the latest
 * `finish` with a commit. Methods throw SqlError, after which the object is unusable.
 */
export class BuildSteps {
  readonly #resources: PrivateResources;
  readonly #script: ScriptRunner;
  readonly #builder: IndexBuilder;
  readonly #checker: CommitChecker;
  /** The databases that the builder and the checker still read. They can be the same. */
  #indexed: PrivateDatabase | undefined = undefined;
  #checked: PrivateDatabase;

  /** Runs the step `build`. */
  constructor(resources: PrivateResources, base: WriteBase, script: IndexScript, limits: ScriptLimits) {
    const trial = new PrivateDatabase(resources, base);
    this.#resources = resources;
    this.#script = new ScriptRunner(trial, script, limits);
    const run = this.#script.run(trial);
    trial.close();
    const db = new PrivateDatabase(resources, base);
    const roots = run.indexes.map(index => {
      const root = this.#script.buildIndex(db, index);
      db.takeChanged();
      db.limitMemory();
      return root;
    });
    this.#checked = new PrivateDatabase(resources, base);
    const builtRun = this.#script.createEmpty(this.#checked, run.indexes);
    this.#checker = new CommitChecker({ run: builtRun, pages: db.lastingSnapshot(), roots });
    this.#builder = new IndexBuilder(db, roots, run);
  }

  get built(): BuildStepResult {
    return { stagedPages: 0, builtPages: this.#builder.builtPages, needsStaging: true };
  }

  /** Runs the step `stage` or `finish`. */
  run({ action, base, changed }: Pick<BuildStep, 'action' | 'base' | 'changed'>, limits: StepLimits): BuildStepResult {
    const db = new PrivateDatabase(this.#resources, base);
    this.#builder.noteChanges(changed);
    this.#checker.noteChanges(changed);
    const result = action === 'stage' ? this.#stage(db, limits.stagingPages) : this.#finish(db, limits);
    return { ...result, builtPages: this.#builder.builtPages, stagedPages: this.#builder.placement.stagedPages };
  }

  #stage(db: PrivateDatabase, limit: number): StepOutcome {
    const plan = this.#builder.placement.stage(db.base, limit);
    const commit = plan.writes.size === 0 ? undefined : commitOf(db.base, plan);
    if (commit !== undefined) this.#checker.checkStaging(db.base, commit);
    db.close();
    return { commit, needsStaging: !plan.isComplete };
  }

  #finish(db: PrivateDatabase, limits: StepLimits): StepOutcome {
    const run = this.#script.run(db);
    this.#builder.catchUp(run);
    if (this.#indexed !== this.#checked) this.#indexed?.close();
    this.#indexed = db;
    const plan = this.#builder.planLast(run, limits.lastPages);
    if (plan === undefined) return { needsStaging: true };
    const commit = commitOf(db.base, plan);
    this.#checker.checkLast(run, commit);
    this.#checked.close();
    this.#checked = db;
    return { commit, needsStaging: plan.placed > limits.stagingPages };
  }
}

function commitOf(base: Pages, { writes, size }: PlannedCommit): NonNullable<BuildStepResult['commit']> {
  const pages = packPages([...writes.keys()], page => writes.get(page)!);
  return { size, pages, usage: spaceUsage(size, writes.get(1) ?? base.page(1)) };
}
