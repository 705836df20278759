/** Checks the foreign keys between restored and unrestored tables (design rules, "Undo"). */

import { countWithNoun } from '../../base/lib/counted.ts';
import type { Blocker } from './advice.ts';
import { isUnchanged, type DatabaseComparison } from './comparison.ts';
import { ReferenceChecker, unverifiedParentsText, type BrokenReference } from './references.ts';
import { RowIds } from './row-ids.ts';
import { allIds, batches, toRowId, lookUpByKey, describeRows } from './rows.ts';
import type { ForeignKey, UndoTable, DatabaseVersion } from './schema.ts';
import type { UndoOptions } from './scope.ts';

export interface UndoFindings {
  readonly notes: string[];
  readonly blockers: Blocker[];
}

interface ReferenceWarning {
  readonly side: DatabaseVersion;
  readonly child: UndoTable;
  readonly broken: readonly BrokenReference[];
  readonly parentsText: string;
}

/** Checks the references to and from tables that are restored exactly. */
export async function checkReferences(
  comparison: DatabaseComparison,
  restored: ReadonlySet<string>,
  { trustKeys = false }: UndoOptions,
  { notes, blockers }: UndoFindings,
): Promise<void> {
  const { advice } = comparison;
  const warnings = new Map<string, ReferenceWarning[]>();
  const warn = (parent: string, warning: ReferenceWarning): unknown => warnings.getOrInsert(parent, []).push(warning);
  for (const state of ['historical', 'live'] as const) {
    // Restored children are checked against current parents, and current children against restored parents.
    const isChildRestored = state === 'historical';
    const side = comparison[state];
    for (const child of side.schema.tables.filter(({ owner }) => restored.has(owner) === isChildRestored)) {
      for (const foreignKey of child.foreignKeys.filter(({ parent }) => restored.has(parent) !== isChildRestored)) {
        const { parent } = foreignKey;
        const references = new ReferenceChecker(comparison, state, child, foreignKey);
        const broken = await brokenReferences(comparison, references, isChildRestored);
        const other = isChildRestored ? parent : child.name;
        const remedy =
          comparison.historical.schema.table(other) === undefined
            ? `${other} was created after the restore point: delete the listed rows first`
            : `restore ${other} too, or use ${advice.wording.missing}`;

        const dangling = broken.filter(
          ({ parentStatus, isNew }) => parentStatus === 'absent' && (isNew || !isChildRestored),
        );
        if (dangling.length > 0) {
          const message = await describeWarnings([
            { side, child, broken: dangling, parentsText: `rows missing from ${parent}` },
          ]);
          blockers.push({ message, hint: advice.withForce(remedy, 'skips this check') });
        }

        if (trustKeys) continue;
        const unproven = broken.filter(({ parentStatus, isNew }) => parentStatus === 'unproven' && isNew);
        if (unproven.length > 0)
          warn(parent, { side, child, broken: unproven, parentsText: unverifiedParentsText(parent) });

        const moved = broken.filter(({ parentStatus }) => parentStatus === 'different');
        if (moved.length === 0) continue;
        const parentsText = `changed rows of ${parent}, whose keys may have been reused`;
        const warning = { side, child, broken: moved, parentsText };
        const isLikely = isChildRestored
          ? moved.some(({ isNew }) => isNew)
          : await hasLostAllChildren(comparison, references, moved);
        const hint = `${remedy}. If those ${parent} rows were only edited, ${advice.wording.trustKeys}`;
        if (isLikely) blockers.push({ message: await describeWarnings([warning]), hint, option: 'trustKeys' });
        else warn(parent, warning);
      }
    }
  }
  // Emit one note per parent table, so that one UPDATE of a parent does not cause a note for each of its child tables.
  for (const group of warnings.values()) notes.push(await describeWarnings(group));
}

/** Returns the references that the undo would break. Checks only changed rows, unless the foreign key exists in only one state. */
async function brokenReferences(
  comparison: DatabaseComparison,
  references: ReferenceChecker,
  isChildRestored: boolean,
): Promise<BrokenReference[]> {
  const { child, foreignKey } = references;
  const [own, other] = isChildRestored
    ? [comparison.historical, comparison.live]
    : [comparison.live, comparison.historical];
  if (!hasForeignKey(other.schema.table(child.name), foreignKey)) {
    return (await references.findBroken(await allIds(own.reader, child))).map(reference => ({
      ...reference,
      isNew: true,
    }));
  }
  if (isUnchanged(await comparison.changes(isChildRestored ? child.owner : foreignKey.parent))) return [];
  const { inserted, deleted, updated } = await comparison.changes(child.owner);
  return references.findBroken(RowIds.of(isChildRestored ? deleted : inserted, updated));
}

const hasForeignKey = (table: UndoTable | undefined, foreignKey: ForeignKey): table is UndoTable =>
  table?.foreignKeys.some(other => JSON.stringify(other) === JSON.stringify(foreignKey)) === true;

/** Formats warnings as one message. They must all be about the same parent table. */
async function describeWarnings(warnings: readonly ReferenceWarning[]): Promise<string> {
  const counts = warnings.map(({ child, broken }) => `${countWithNoun(broken.length, 'row')} of ${child.name}`);
  const lists: string[] = [];
  for (const { side, child, broken } of warnings) {
    const names = await describeRows(
      side.reader,
      child,
      broken.map(({ row }) => row),
    );
    lists.push(warnings.length > 1 ? `${child.name} (${names})` : names);
  }
  const { parentsText } = warnings.find(({ broken }) => broken[0]!.parentStatus === 'different') ?? warnings[0]!;
  return `${counts.join(' and ')} would refer to ${parentsText}: ${lists.join(', ')}`;
}

/** Whether a changed parent row has lost all its child rows. That suggests a deletion, because an edited parent usually keeps some. */
async function hasLostAllChildren(
  comparison: DatabaseComparison,
  { child, foreignKey }: ReferenceChecker,
  moved: readonly BrokenReference[],
): Promise<boolean> {
  const { reader, schema } = comparison.historical;
  const earlier = schema.table(child.name);
  if (!hasForeignKey(earlier, foreignKey)) return false;
  const { deleted, updated } = await comparison.changes(child.owner);
  const lost = RowIds.of(deleted, updated);
  const key = foreignKey.columns.map(name => ({ name }));
  for (const tuples of batches([...new Map(moved.map(({ values }) => [toRowId(values), values])).values()])) {
    const families = await lookUpByKey(reader, earlier, key, tuples, []);
    if (families.some(rows => rows.length > 0 && rows.every(({ id }) => lost.has(id)))) return true;
  }
  return false;
}

/** Returns notes on the rows that foreign key actions may have deleted or changed along with the rows being restored. */
export async function cascadeNotes(
  comparison: DatabaseComparison,
  named: ReadonlySet<string>,
  missing: boolean,
): Promise<string[]> {
  const { historical } = comparison;
  const notes: string[] = [];
  const parents = new Set(named);
  for (const parent of parents) {
    for (const child of historical.schema.tables.filter(({ owner }) => missing || !named.has(owner))) {
      for (const foreignKey of child.foreignKeys.filter(key => key.parent === parent)) {
        const ofParent = await comparison.changes(parent);
        if (ofParent.deleted.length + ofParent.updated.length === 0) continue;
        const { deleted, updated } = await comparison.changes(child.owner);
        const references = new ReferenceChecker(comparison, 'historical', child, foreignKey);
        const report = async (ids: RowIds, parentsText: string, advice: string): Promise<boolean> => {
          const broken = await references.findBroken(ids);
          const rows = broken
            .filter(({ isNew, parentStatus }) => isNew && parentStatus !== 'unproven')
            .map(({ row }) => row);
          if (rows.length === 0) return false;
          const names = await describeRows(historical.reader, child, rows);
          notes.push(
            `${child.name} has ${parentsText} ${countWithNoun(rows.length, 'row')} that referred to ${parent} (${advice}): ${names}`,
          );
          return true;
        };
        if (!named.has(child.owner) && (await report(deleted, 'lost', `restore ${child.name} too`))) {
          parents.add(child.owner);
        }
        const advice = missing
          ? `restore ${child.name} without ${comparison.advice.wording.missing}`
          : `restore ${child.name} too`;
        await report(updated, 'changed the foreign key of', advice);
      }
    }
  }
  return notes;
}
