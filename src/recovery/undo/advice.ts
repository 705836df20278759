/** The advice in undo's messages. Each interface supplies its own words for the options. */

import { commandText } from '../../base/lib/command-text.ts';
import { isBareIdentifier } from '../../base/sql/keywords.ts';
import { quoteName } from '../../base/sql/quote.ts';
import type { UndoTarget } from './live-pages.ts';
import { RowIds, type RowId } from './row-ids.ts';
import type { HelpfulOption, UndoWording } from './wording.ts';

const API_WORDING: UndoWording = {
  missing: 'the "missing" option',
  merge: 'use the "merge" option',
  trustKeys: 'use the "trustKeys" option',
  skipConflicts: 'set "allOrNothing" to false',
  allowSkipping: 'omit the "allOrNothing" option',
  skipConfirmation: 'omit the "confirmed" option',
  force: 'The "force" option',
};

export class Advice {
  readonly wording: UndoWording;
  readonly #target: UndoTarget;

  constructor(target: UndoTarget, wording: UndoWording = API_WORDING) {
    this.#target = target;
    this.wording = wording;
  }

  /** Appends a sentence on what `force` does, unless the interface does not have that option. */
  withForce(hint: string, effect: string): string {
    const { force } = this.wording;
    return force === undefined ? hint : `${hint}. ${force} ${effect}`;
  }

  explain(reason: Reason): string {
    return typeof reason === 'string'
      ? reason
      : `${reason.cause} (${reason.condition}, ${this.wording[reason.option]})`;
  }

  /** Returns the command that copies the database at the restore point. */
  forkCommand(name: string): string {
    const { database, restorePoint } = this.#target;
    const at = String(restorePoint?.at ?? 'TIME');
    return this.#command('fork', database, '--as', name, '--at', at, ...(this.wording.archiveArguments ?? []));
  }

  /** Returns the hint for a table whose rows do not fit its definition. Unlike CSV, `.dump` preserves every value and its type. */
  copyRowsHint(table: string, forceEffect?: string): string {
    const { database } = this.#target;
    const copy = `old_${table.replaceAll(/\W/g, '_')}`;
    const fork = `${database}-${copy}`;
    const create = `CREATE TABLE ${copy} AS SELECT * FROM ${isBareIdentifier(table) ? table : quoteName(table)}`;
    const commands = [
      this.forkCommand(fork),
      this.#command('sql', fork, create),
      `${this.#command('sql', fork, `.dump ${copy.replaceAll('_', '\\_')}`)} | ${this.#command('sql', database)}`,
    ];
    const plan = `copy the earlier rows through a fork into the new table ${copy}, write back the ones you need with SQL, and delete both copies`;
    return `${forceEffect === undefined ? plan : this.withForce(plan, forceEffect)}. To copy the rows, run: ${commands.join(' && ')}`;
  }

  #command(name: string, ...words: string[]): string {
    const { connectionArguments = ['-s', this.#target.servers.join()] } = this.wording;
    return commandText([name, ...connectionArguments, ...words]);
  }
}

/** Why rows are skipped. With the `option`, they would not be, which is right only under the `condition`. */
export type Reason =
  | string
  | { readonly cause: string; readonly condition: string; readonly option: 'merge' | 'trustKeys' };

export const unlessTrusted = (cause: string): Reason => ({ cause, condition: 'if not', option: 'trustKeys' });

/** Rows, grouped by the reason why they are skipped. */
export class RowsByReason {
  readonly #groups = new Map<string, { readonly reason: Reason; readonly ids: RowIds }>();

  add(reason: Reason, id: RowId): void {
    const key = typeof reason === 'string' ? reason : reason.cause;
    this.#groups.getOrInsertComputed(key, () => ({ reason, ids: new RowIds() })).ids.add(id);
  }

  get groups(): { readonly reason: Reason; readonly ids: RowIds }[] {
    return [...this.#groups.values()];
  }

  get count(): number {
    return this.groups.reduce((sum, { ids }) => sum + ids.length, 0);
  }

  get helpfulOptions(): HelpfulOption[] {
    return this.groups.flatMap(({ reason }) => (typeof reason === 'string' ? [] : [reason.option]));
  }
}

/** A problem that prevents an undo unless `force` is set. */
export interface Blocker {
  readonly message: string;
  readonly hint: string;
  /** Another option that would remove the problem. */
  readonly option?: HelpfulOption;
}
