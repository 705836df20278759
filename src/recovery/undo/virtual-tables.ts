/** Decides how each FTS5 or R-Tree table stays consistent with the tables that it indexes (design rules, "Undo"). */

import { quoteName } from '../../base/sql/quote.ts';
import { fts5OptionOf } from '../../base/sql/virtual-table.ts';
import type { Blocker } from './advice.ts';
import { isUnchanged, type DatabaseComparison } from './comparison.ts';
import { hasSameDocuments, hasStaleEntries, isCompleteIndex, isEmptyIndex, isSameIndex } from './fts5.ts';
import type { UndoFindings } from './foreign-keys.ts';
import { isSameDefinition, type UndoSchema, type UndoTable } from './schema.ts';
import type { UndoScope } from './scope.ts';
import { needsOtherStatements, tablesRead } from './trigger-replay.ts';

export interface SearchIndexStep {
  /** The definition after the undo. */
  readonly table: UndoTable;
  /**
   * - `copy`: copy its rows from the restore point, then replay its triggers for source rows that still differ.
   * - `complete`: restore its missing rows.
   * - `replay`: replay its triggers for the rows that the undo changes.
   * - `rebuild`: clear it, and repopulate it from the tables that it indexes.
   * - `none`: it needs to change, but cannot be restored through SQL.
   */
  readonly method: 'copy' | 'complete' | 'replay' | 'rebuild' | 'none';
  /** Whether the index must match the restore point afterwards, because all of its source tables will. */
  readonly isExact: boolean;
}

/** What the undo does to ordinary tables, which are identified by case-folded name. */
export interface TableEffects {
  readonly missing: boolean;
  readonly isWholeDatabase: boolean;
  readonly isRevert?: boolean;
  /** The tables that will exactly match the restore point. */
  readonly exact: ReadonlySet<string>;
  /** The tables in which rows are written or deleted. */
  readonly changed: ReadonlySet<string>;
}

/** Returns whether the `rebuild` method fills an index through its triggers, which apply conditions and computed values. */
export function isFilledByTriggers(schema: UndoSchema, table: UndoTable): boolean {
  const owners = schema.writingTriggers(table).flatMap(({ owner, body }) => (body.event === 'insert' ? [owner] : []));
  if (schema.writingTriggers(table).some(trigger => needsOtherStatements(schema, table, trigger))) return false;
  const content = table.kind === 'external' ? fts5OptionOf(table.sql, 'content') : undefined;
  return owners.length > 0 && (content === undefined || owners.every(owner => owner === content));
}

export async function planSearchIndexes(
  comparison: DatabaseComparison,
  scope: UndoScope,
  effects: TableEffects,
  findings: UndoFindings,
): Promise<SearchIndexStep[]> {
  const steps: SearchIndexStep[] = [];
  for (const table of scope.result.tables.filter(({ kind }) => kind !== 'ordinary')) {
    const index = new SearchIndexPlanner(comparison, scope, effects, table);
    if (!index.isAffected) continue;
    const planned = await index.chooseMethod();
    // A whole database is restored exactly as it was, so existing index faults are not repaired.
    const method = effects.isWholeDatabase ? planned : await index.withRepair(planned);
    findings.notes.push(...index.notes);
    if (typeof method === 'object') findings.blockers.push(method);
    if (method !== undefined)
      steps.push({ table, method: typeof method === 'string' ? method : 'none', isExact: index.isExact });
  }
  return steps;
}

/** How to restore an index. Undefined means that the index needs no change. */
type MethodOrBlocker = SearchIndexStep['method'] | Blocker | undefined;

class SearchIndexPlanner {
  readonly isAffected: boolean;
  readonly isExact: boolean;
  readonly notes: string[] = [];
  readonly #comparison: DatabaseComparison;
  readonly #scope: UndoScope;
  readonly #restoresMissingOnly: boolean;
  readonly #isRevert: boolean;
  readonly #table: UndoTable;
  readonly #sourceTables: readonly string[];
  readonly #isRequested: boolean;
  readonly #isCreated: boolean;
  /** Whether the index's definition after the undo matches the restore point. */
  readonly #matchesRestorePoint: boolean;
  /** Whether the index's triggers have been in place since the restore point, as far as the two schemas show. */
  readonly #hasTriggersIntact: boolean;
  readonly #changedSources: readonly string[];

  constructor(
    comparison: DatabaseComparison,
    scope: UndoScope,
    { missing, isRevert = false, exact, changed }: TableEffects,
    table: UndoTable,
  ) {
    const { requested, created, result } = scope;
    const { schema: historical } = comparison.historical;
    const then = historical.table(table.name);
    this.#comparison = comparison;
    this.#scope = scope;
    this.#restoresMissingOnly = missing;
    this.#isRevert = isRevert;
    this.#table = table;
    this.#sourceTables = result.sourceTablesOf(table);
    this.#isRequested = requested.has(then!);
    this.#isCreated = created.has(table);
    this.#matchesRestorePoint = then !== undefined && isSameDefinition(then, table);
    this.#hasTriggersIntact = !result.writingTriggers(table).some(trigger => created.has(trigger));
    this.#changedSources = this.#sourceTables.filter(name => changed.has(name));
    this.isAffected =
      this.#isRequested ||
      this.#isCreated ||
      !this.#hasTriggersIntact ||
      this.#sourceTables.some(name => requested.has(historical.objectByName(name)!));
    this.isExact =
      this.#matchesRestorePoint &&
      this.#sourceTables.every(name => exact.has(name)) &&
      (this.#sourceTables.length > 0 || !missing);
  }

  get #hasChangedSource(): boolean {
    return this.#changedSources.length > 0;
  }

  async chooseMethod(): Promise<MethodOrBlocker> {
    if (this.#table.kind === 'stored') return this.#planStored();
    if (this.#table.kind === 'opaque') return this.#hasChangedSource ? this.#planReplay() : undefined;
    const { historical, live } = this.#comparison;
    if (this.#isCreated) return this.#planRebuild();
    const isEqual = async (): Promise<boolean> =>
      (await isSameIndex(historical.reader, live.reader, this.#table)) &&
      (this.#table.kind === 'external' || hasSameDocuments(historical.reader, live.reader, this.#table));
    if (this.isExact) return (await isEqual()) ? undefined : this.#planRebuild();
    if (this.#hasChangedSource) return (await this.#isReplayable()) ? 'replay' : this.#planRebuild();
    if (!this.#hasTriggersIntact || (await this.#hasBecomeIncomplete())) return this.#planRebuild();
    const isSuspect = this.#matchesRestorePoint && (this.#isRequested || (await this.#areSourcesUnchanged()));
    return isSuspect && !(await isEqual()) ? this.#planRebuild() : undefined;
  }

  /** Returns `method`, or a rebuild if the index has stale entries and rebuilding loses nothing. Adds a note on them. */
  async withRepair(method: MethodOrBlocker): Promise<MethodOrBlocker> {
    const table = this.#table;
    const { name, kind } = table;
    const isKept = (method === undefined || method === 'replay') && (kind === 'external' || kind === 'contentless');
    if (!isKept || !(await hasStaleEntries(this.#comparison.live, table))) return method;
    const fault = `${name} has stale entries for rows that were replaced or deleted without firing its triggers`;
    if (kind === 'external' && isFilledByTriggers(this.#scope.result, table)) {
      this.notes.push(`${fault}, so it will be rebuilt`);
      return this.#planRebuild();
    }
    const command = (word: string): string => `INSERT INTO ${quoteName(name)} (${quoteName(name)}) VALUES ('${word}')`;
    const advice = kind === 'external' ? command('rebuild') : `${command('delete-all')}, and insert all rows again`;
    this.notes.push(`${fault}, and undo does not remove these entries: run ${advice}`);
    return method;
  }

  async #planStored(): Promise<MethodOrBlocker> {
    if (this.isExact || this.#isCreated || (this.#isRequested && !this.#restoresMissingOnly)) return 'copy';
    const { name } = this.#table;
    const advice = `restore ${name} without ${this.#comparison.advice.wording.missing}`;
    // Triggers cannot remove index rows whose old values are unknown.
    if (!this.#hasTriggersIntact)
      this.notes.push(`${name} may still contain rows that were deleted while its triggers were missing: ${advice}`);
    const { result } = this.#scope;
    for (const source of this.#changedSources) {
      const own = result.writingTriggers(this.#table).filter(({ owner }) => owner === source);
      const statements = own.flatMap(trigger => result.indexStatementsOf(this.#table, trigger));
      const isAdded = statements.some(({ words }) => words[0]!.keyword === 'insert');
      if (isAdded && !own.some(({ body }) => body.event === 'delete')) {
        this.notes.push(
          `${name} may contain the restored rows of ${source} twice, because no trigger deletes from ${name}`,
        );
      }
    }
    if (this.#hasChangedSource || !this.#hasTriggersIntact) return this.#planReplay();
    if (!this.#matchesRestorePoint) return undefined;
    if (await this.#areSourcesUnchanged()) return 'complete';
    // Do not restore missing index rows, because their source rows may have been deleted or edited on purpose.
    if (this.#isRequested) this.notes.push(`${name} indexes tables that have changed: ${advice}`);
    return undefined;
  }

  async #areSourcesUnchanged(): Promise<boolean> {
    for (const name of this.#sourceTables) if (!isUnchanged(await this.#comparison.changes(name))) return false;
    return true;
  }

  /** Whether replaying the triggers is safe. Deleting a nonexistent row or adding a row twice corrupts an index without stored text. */
  async #isReplayable(): Promise<boolean> {
    const { result } = this.#scope;
    const table = this.#table;
    const triggers = result.writingTriggers(table);
    const has = (event: string): boolean => triggers.some(({ body }) => body.event === event);
    if (!this.#hasTriggersIntact || !has('delete') || !isFilledByTriggers(result, table)) return false;
    if (triggers.some(trigger => tablesRead(result, table, trigger).length > 0)) return false;
    // Without an update trigger, the indexed values of a row may differ from its current ones.
    const knowsValues = this.#restoresMissingOnly || (this.#isRevert && has('update'));
    return table.kind === 'contentless' || (knowsValues && !(await this.#hasBecomeIncomplete()));
  }

  async #hasBecomeIncomplete(): Promise<boolean> {
    const { historical, live } = this.#comparison;
    if (this.#table.kind !== 'external' || (await isCompleteIndex(live, this.#table)) !== false) return false;
    // An index that was already incomplete at the restore point is assumed to be intentionally partial.
    return !this.#matchesRestorePoint || (await isCompleteIndex(historical, this.#table)) === true;
  }

  #planReplay(): 'replay' | Blocker {
    const { result } = this.#scope;
    const trigger = result
      .writingTriggers(this.#table)
      .find(writer => needsOtherStatements(result, this.#table, writer));
    if (trigger === undefined) return 'replay';
    return this.#blocker(`its trigger ${trigger.name} depends on other writes, which undo does not replay`);
  }

  async #planRebuild(): Promise<'rebuild' | Blocker> {
    const { result } = this.#scope;
    const table = this.#table;
    if (table.kind === 'external') {
      const content = fts5OptionOf(table.sql, 'content')!;
      return result.objectByName(content) === undefined
        ? this.#blocker(`its content table ${content} is missing`)
        : 'rebuild';
    }
    if (!isFilledByTriggers(result, table)) return this.#blocker('it is contentless, and no trigger can rebuild it');
    // A rebuild loses rows that the application added directly, so require an index that is empty, new, or verified later.
    if (this.isExact || this.#isCreated || (await isEmptyIndex(this.#comparison.live.reader, table))) return 'rebuild';
    return this.#blocker('it is contentless, and may be out of sync with the tables that it indexes');
  }

  #blocker(reason: string): Blocker {
    const tables =
      this.#sourceTables.length === 0 || this.isExact ? '' : `${this.#sourceTables.join(', ')} in full, or `;
    const { name } = this.#table;
    const hint = this.#comparison.advice.withForce(`restore ${tables}the whole database`, `leaves ${name} unchanged`);
    return { message: `cannot restore the index ${name}: ${reason}`, hint };
  }
}
