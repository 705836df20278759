/** Keeps an undo plan up to date while other clients write, so that little is left to do under the write lock. */

import type { VersionPair } from '../archive/index.ts';
import type { TransferConnection } from '../transfer/server-connection.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import type { Advice } from './advice.ts';
import { DatabaseComparison } from './comparison.ts';
import { KeyHistory, type KeyReuseEvidence } from './key-history.ts';
import { LivePages, type UndoTarget } from './live-pages.ts';
import type { UndoPlan } from './plan.ts';
import { serverReader, sourceReader } from './reader.ts';

export type MakePlan = (comparison: DatabaseComparison) => Promise<UndoPlan>;

/** The number of catch-up rounds. Each covers the commits made during the previous one, so the rounds get shorter. */
const CATCH_UP_ROUNDS = 3;

/** Methods reject with DqliteError. The caller must call `close`. */
export class UndoPlanner {
  readonly server: TransferConnection;
  readonly #source: SourceDatabase;
  readonly #target: UndoTarget;
  readonly #livePages: LivePages;
  readonly #history: KeyHistory;
  readonly #advice: Advice;
  readonly #makePlan: MakePlan;
  #isStarted = false;
  /** Whether the plan's comparison includes commits that the plan does not reflect. */
  #isStale = false;
  #plan: UndoPlan | undefined = undefined;

  /** `entry` is the commit to revert, if any. */
  constructor(
    source: SourceDatabase,
    server: TransferConnection,
    target: UndoTarget,
    advice: Advice,
    makePlan: MakePlan,
    entry?: VersionPair,
  ) {
    this.#source = source;
    this.server = server;
    this.#target = target;
    this.#livePages = new LivePages(source, server, target);
    this.#history = new KeyHistory(new LivePages(source, server, target), entry);
    this.#advice = advice;
    this.#makePlan = makePlan;
  }

  /** Creates a plan, and then incorporates the commits that arrived while planning. */
  async prepare(): Promise<void> {
    const plan = await this.plan();
    for (let round = 0; round < CATCH_UP_ROUNDS && this.#livePages.followsLog; round++) {
      const change = await plan.comparison.catchUp(relatedTables(plan));
      if (change === 'obsolete') {
        this.discardPlan();
        return void (await this.plan());
      }
      this.#isStale ||= change === 'rows';
    }
  }

  /** Returns a plan that reflects all earlier commits. It is exact only if no one else can write meanwhile. */
  async plan(): Promise<UndoPlan> {
    const last = this.#plan;
    const change = await last?.comparison.catchUp(relatedTables(last));
    if (change === 'nothing' && !this.#isStale) return last!;
    if (last === undefined) await (this.#isStarted ? this.#livePages.update(async () => {}) : this.#livePages.start());
    [this.#isStarted, this.#isStale] = [true, false];
    const comparison =
      last !== undefined && change !== 'obsolete'
        ? last.comparison
        : await DatabaseComparison.of(
            sourceReader(this.#source),
            serverReader(this.server),
            this.#livePages,
            this.#history,
            this.#advice,
          );
    return (this.#plan = await this.#makePlan(comparison));
  }

  /**
   * Runs `work`. If it fails on archive damage, runs it again with the live pages from a dump. Wrap the whole operation,
   * because a plan also reads pages while it is previewed or applied. `work` must change nothing if it fails.
   */
  async withDumpFallback<Result>(work: () => Promise<Result>): Promise<Result> {
    try {
      return await work();
    } catch (error) {
      if (!this.#livePages.tryFallBackToDump(error)) throw error;
      this.discardPlan();
      return work();
    }
  }

  /** Reads from the log which rowids of `tables` were reused. This can be slow, so do not hold the write lock. */
  async reusedRowids(
    { historical, live }: DatabaseComparison,
    tables: ReadonlySet<string>,
  ): Promise<KeyReuseEvidence | undefined> {
    const history = new KeyHistory(new LivePages(this.#source, this.server, this.#target), undefined, tables);
    try {
      return await history.read(historical, live);
    } finally {
      history.close();
    }
  }

  /** Discards the cached plan. Call this after applying a plan, because applying modifies it. */
  discardPlan(): void {
    this.#plan = undefined;
  }

  close(): void {
    this.#livePages.close();
    this.#history.close();
  }
}

/** Returns the tables that a plan may have read: those connected to its `requestedTables` by foreign keys or search indexes. */
function relatedTables({ requestedTables, comparison: { historical, live } }: UndoPlan): Set<string> | undefined {
  if (requestedTables === undefined) return undefined;
  const groups = [historical.schema, live.schema].flatMap(schema =>
    schema.tables.map(table => [
      ...[table.owner, ...table.foreignKeys.map(({ parent }) => parent)],
      ...(table.kind === 'ordinary' ? [] : schema.sourceTablesOf(table)),
    ]),
  );
  const related = new Set(requestedTables);
  for (const name of related) {
    for (const group of groups) if (group.includes(name)) for (const other of group) related.add(other);
  }
  return related;
}
