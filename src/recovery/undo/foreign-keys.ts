/** Checks the foreign keys between restored and unrestored tables (design rules, "Undo"). */

import { DqliteError } from '../../base/lib/errors.ts';
import { counted } from '../../base/lib/counted.ts';
import { isUnchanged, type Comparison } from './comparison.ts';
import { References, unprovenParents, type BrokenReference } from './references.ts';
import { RowIds } from './row-ids.ts';
import { allIds, batches, idOf, lookUp, nameRows } from './rows.ts';
import type { ForeignKey, UndoTable, Side } from './schema.ts';
import type { UndoOptions } from './scope.ts';

export interface UndoFindings {
  readonly notes: string[];
  /** Problems that block the undo unless `force` is set. */
  readonly objections: DqliteError[];
}

interface Warning {
  readonly side: Side;
  readonly child: UndoTable;
  readonly broken: readonly BrokenReference[];
  /** A description of the parent rows, for the message. */
  readonly what: string;
}

/** Checks the references to and from tables that are restored exactly. */
export async function checkReferences(
  comparison: Comparison,
  restored: ReadonlySet<string>,
  { trustKeys = false }: UndoOptions,
  { notes, objections }: UndoFindings,
): Promise<void> {
  const object = (message: string, hint: string): number =>
    objections.push(new DqliteError('CONFIGURATION', message, { hint }));
  const warnings = new Map<string, Warning[]>();
  const warn = (parent: string, warning: Warning): unknown =>
    warnings.set(parent, [...(warnings.get(parent) ?? []), warning]);
  for (const state of ['past', 'present'] as const) {
    // Restored children are checked against current parents, and current children against restored parents.
    const isChildRestored = state === 'past';
    const side = comparison[state];
    for (const child of side.schema.tables.filter(({ owner }) => restored.has(owner) === isChildRestored)) {
      for (const foreignKey of child.foreignKeys.filter(({ parent }) => restored.has(parent) !== isChildRestored)) {
        const { parent } = foreignKey;
        const references = new References(comparison, state, child, foreignKey);
        const broken = await brokenReferences(comparison, references, isChildRestored);
        const other = isChildRestored ? parent : child.name;
        const way =
          comparison.past.schema.table(other) === undefined
            ? `${other} was created after the restore point: delete the listed rows first`
            : `restore ${other} too, or use the "missing" option`;

        const dangling = broken.filter(({ parentIs, isNew }) => parentIs === 'absent' && (isNew || !isChildRestored));
        if (dangling.length > 0) {
          const message = await describe([{ side, child, broken: dangling, what: `rows missing from ${parent}` }]);
          object(message, `${way}. The "force" option skips this check`);
        }

        if (trustKeys) continue;
        const unproven = broken.filter(({ parentIs, isNew }) => parentIs === 'unproven' && isNew);
        if (unproven.length > 0) warn(parent, { side, child, broken: unproven, what: unprovenParents(parent) });

        const moved = broken.filter(({ parentIs }) => parentIs === 'different');
        if (moved.length === 0) continue;
        const warning = {
          side,
          child,
          broken: moved,
          what: `changed rows of ${parent}, whose keys may have been reused`,
        };
        const isLikely = isChildRestored
          ? moved.some(({ isNew }) => isNew)
          : await hasLostAllChildren(comparison, references, moved);
        const hint = `${way}. If those ${parent} rows were only edited, use the "trustKeys" option`;
        if (isLikely) object(await describe([warning]), hint);
        else warn(parent, warning);
      }
    }
  }
  // Emit one note per parent table, so that one UPDATE does not cause a note for each child table.
  for (const group of warnings.values()) notes.push(await describe(group));
}

/** Returns the references that the undo would break. Checks only changed rows, unless the foreign key exists in only one state. */
async function brokenReferences(
  comparison: Comparison,
  references: References,
  isChildRestored: boolean,
): Promise<BrokenReference[]> {
  const { child, foreignKey } = references;
  const [own, other] = isChildRestored ? [comparison.past, comparison.present] : [comparison.present, comparison.past];
  if (!declares(other.schema.table(child.name), foreignKey)) {
    return (await references.broken(await allIds(own.reader, child))).map(reference => ({ ...reference, isNew: true }));
  }
  if (isUnchanged(await comparison.changes(isChildRestored ? child.owner : foreignKey.parent))) return [];
  const { inserted, deleted, updated } = await comparison.changes(child.owner);
  return references.broken(RowIds.of(isChildRestored ? deleted : inserted, updated));
}

const declares = (table: UndoTable | undefined, foreignKey: ForeignKey): table is UndoTable =>
  table?.foreignKeys.some(other => JSON.stringify(other) === JSON.stringify(foreignKey)) === true;

/** Formats warnings as one message. They must all be about the same parent table. */
async function describe(warnings: readonly Warning[]): Promise<string> {
  const counts = warnings.map(({ child, broken }) => `${counted(broken.length, 'row')} of ${child.name}`);
  const lists: string[] = [];
  for (const { side, child, broken } of warnings) {
    const names = await nameRows(
      side.reader,
      child,
      broken.map(({ row }) => row),
    );
    lists.push(warnings.length > 1 ? `${child.name} (${names})` : names);
  }
  const { what } = warnings.find(({ broken }) => broken[0]!.parentIs === 'different') ?? warnings[0]!;
  return `${counts.join(' and ')} would refer to ${what}: ${lists.join(', ')}`;
}

/** Whether a changed parent row has lost all its child rows. That suggests a deletion, because an edited parent usually keeps some. */
async function hasLostAllChildren(
  comparison: Comparison,
  { child, foreignKey }: References,
  moved: readonly BrokenReference[],
): Promise<boolean> {
  const { reader, schema } = comparison.past;
  const earlier = schema.table(child.name);
  if (!declares(earlier, foreignKey)) return false;
  const { deleted, updated } = await comparison.changes(child.owner);
  const lost = RowIds.of(deleted, updated);
  const key = foreignKey.columns.map(name => ({ name }));
  for (const tuples of batches([...new Map(moved.map(({ values }) => [idOf(values), values])).values()])) {
    const families = await lookUp(reader, earlier, key, tuples, []);
    if (families.some(rows => rows.length > 0 && rows.every(({ id }) => lost.has(id)))) return true;
  }
  return false;
}

/** Lists the rows that foreign key actions may have deleted or changed along with the restored rows. */
export async function cascadeNotes(
  comparison: Comparison,
  named: ReadonlySet<string>,
  missing: boolean,
): Promise<string[]> {
  const { past } = comparison;
  const notes: string[] = [];
  const parents = new Set(named);
  for (const parent of parents) {
    for (const child of past.schema.tables.filter(({ owner }) => missing || !named.has(owner))) {
      for (const foreignKey of child.foreignKeys.filter(key => key.parent === parent)) {
        const ofParent = await comparison.changes(parent);
        if (ofParent.deleted.length + ofParent.updated.length === 0) continue;
        const { deleted, updated } = await comparison.changes(child.owner);
        const references = new References(comparison, 'past', child, foreignKey);
        const report = async (ids: RowIds, what: string, advice: string): Promise<boolean> => {
          const broken = await references.broken(ids);
          const rows = broken.filter(({ isNew, parentIs }) => isNew && parentIs !== 'unproven').map(({ row }) => row);
          if (rows.length === 0) return false;
          const names = await nameRows(past.reader, child, rows);
          notes.push(
            `${child.name} has ${what} ${counted(rows.length, 'row')} that referred to ${parent} (${advice}): ${names}`,
          );
          return true;
        };
        if (!named.has(child.owner) && (await report(deleted, 'lost', `restore ${child.name} too`))) {
          parents.add(child.owner);
        }
        const advice = missing ? `restore ${child.name} without the "missing" option` : `restore ${child.name} too`;
        await report(updated, 'changed the foreign key of', advice);
      }
    }
  }
  return notes;
}
