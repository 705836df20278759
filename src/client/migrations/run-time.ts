/**
 * Gives all records of one `migrate` call the same time, later than that of any earlier call. The times then show which call
 * applied a migration, however long it took and whatever the leader's clock did (design rules, "Migrations").
 */

import { MIGRATION_TABLE } from '../../base/lib/helper-tables.ts';
import { quoteText } from '../../base/sql/quote.ts';
import type { AppliedHistory } from './history.ts';

const NEXT_TIME_SQL = `(SELECT max(CURRENT_TIMESTAMP, coalesce(datetime(max(at), '+1 second'), '')) FROM ${MIGRATION_TABLE})`;

export class RunTime {
  readonly #names: readonly string[];

  /** `names` are the migrations that are pending when the call starts, in order. */
  constructor(names: readonly string[]) {
    this.#names = names;
  }

  /** An expression for the time of a new record: that of the call's first migration, whichever instance has applied it. */
  get sql(): string {
    return `coalesce((SELECT at FROM ${MIGRATION_TABLE} WHERE name = ${quoteText(this.#names[0]!)}), ${NEXT_TIME_SQL})`;
  }

  /** Returns SQL that corrects the records of instances that started later and overtook this one, or undefined if none has. */
  correctionSql({ appliedAt }: AppliedHistory): string | undefined {
    const first = appliedAt.get(this.#names[0]!);
    if (first === undefined) return undefined;
    const later = this.#names.filter(name => (appliedAt.get(name) ?? first) > first);
    if (later.length === 0) return undefined;
    return `UPDATE ${MIGRATION_TABLE} SET at = min(at, ${this.sql}) WHERE name IN (${later.map(quoteText).join(', ')})`;
  }
}
