/** Detects the layout of a migration directory, and classifies every entry in it. */

import path from 'node:path';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { mayReverse } from './effects.ts';
import { listEntries, nonSqlMigration, readMigration, readText, type DirEntry } from './files.ts';
import { compare, compareNumbered, compareVersions, dieselVersion, flywayVersion, leadingNumber } from './migration.ts';
import type { ToolFormat, Migration } from './migration.ts';

/** An entry that is not a migration. */
export interface IgnoredEntry {
  readonly name: string;
  readonly reason: string;
  /** Whether the user may have meant it to run as a migration. */
  readonly mayBeIntended: boolean;
  /** If set, the entry stops all migrations until the user has done this. */
  readonly remedy?: string;
}

export interface MigrationDirectory {
  /** The path as the caller passed it. */
  readonly path: string;
  /** Sorted in execution order. */
  readonly migrations: readonly Migration[];
  readonly ignored: readonly IgnoredEntry[];
  /** Compares migration names, including those whose files are not in the directory. */
  readonly compare: (a: string, b: string) => number;
}

type ClassifiedEntry = Migration | IgnoredEntry;

const DRIZZLE_JOURNAL_PATH = 'meta/_journal.json';
const SQL_FILE = /\.sql$/i;
const CODE_FILE = /(?<!_test|\.test|\.spec|\.d)\.(?:[cm]?[jt]s|go|py|rb|php|rs|java|kt|cs|exs|sh|fizz|xml|ya?ml)$/i;
const FLYWAY_FILE = /^(?:[VBU]\d+(?:[._]\d+)*|R)__.*\.sql$|^V\d+(?:[._]\d+)*\.sql$/;
const DOWN_WORD = /([._-])(?:down|undo|rollback|revert)(?=[._-]|$)/gi;
/** Name endings that may mean a down migration, but are too common in ordinary names to justify skipping the file. */
const AMBIGUOUS_DOWN_SUFFIX = /(?:[a-z\d](?:Down|Undo|Rollback|Revert)|[Dd]owngrade|DOWNGRADE)(?:\.sql)?$/;
const MAX_DEPTH = 8;

/** Reads a migration directory. Rejects with DqliteError if it has no migrations or cannot be read. */
export async function readMigrationDirectory(root: string): Promise<MigrationDirectory> {
  const entries = await listEntries(root);
  const hasJournal = entries.some(
    ({ name, children }) => name === 'meta' && children?.some(child => child.endsWith('.json')),
  );
  const isNumbered = entries.some(({ name }) => /^\d.*\.sql$/i.test(name));
  const isFlyway = !isNumbered && entries.some(({ name }) => FLYWAY_FILE.test(name));
  const found = await (hasJournal ? readDrizzleMigrations : isFlyway ? readFlywayDirectory : readNumberedMigrations)(
    root,
    entries,
  );
  const migrations = found.filter(item => 'sql' in item);
  const ignored = found.filter(item => 'reason' in item);
  if (migrations.every(({ isExternal }) => isExternal)) throw noMigrationsError(root, migrations[0], ignored);
  const order = chooseComparator(migrations);
  if (!hasJournal) migrations.sort((a, b) => order(a.name, b.name));
  return { path: root, migrations, ignored, compare: order };
}

function noMigrationsError(
  root: string,
  foreign: Migration | undefined,
  ignored: readonly IgnoredEntry[],
): DqliteError {
  const suspect = ignored.find(({ mayBeIntended }) => mayBeIntended);
  const first =
    foreign === undefined
      ? suspect && `${suspect.name} ${suspect.reason}`
      : `${foreign.name} ${foreign.rejection!.reason}`;
  return new DqliteError(
    'CONFIGURATION',
    `no migrations found in ${path.resolve(root)}${first === undefined ? '' : `: ${first}`}`,
    {
      hint:
        foreign === undefined
          ? (suspect?.remedy ??
            'specify a directory of numbered SQL files, such as 0001_users.sql, or see docs/guides/migrations.md for other layouts')
          : "only SQL files are supported: run other migrations with their own tool, inside db.lock('migrations', ...)",
    },
  );
}

function chooseComparator(migrations: readonly Migration[]): MigrationDirectory['compare'] {
  const isAll = (format: ToolFormat): boolean => migrations.every(item => item.format === format || item.isExternal);
  if (isAll('Flyway')) return compareFlyway;
  if (isAll('Diesel')) return (a, b) => compare(dieselVersion(a), dieselVersion(b)) || compare(a, b);
  return isAll('Prisma') || isAll('dbmate') ? compare : compareNumbered;
}

const ignoredEntry = ({ file }: DirEntry, reason: string, mayBeIntended = false): IgnoredEntry => ({
  name: file,
  reason,
  mayBeIntended,
});

/** Classifies an entry that does not fit the layout. `reason` is reported if the entry is an SQL file. */
function classifyLeftover(entry: DirEntry, reason: string): IgnoredEntry {
  if (entry.children?.some(name => SQL_FILE.test(name)))
    return ignoredEntry(entry, 'is a subdirectory with SQL files', true);
  return SQL_FILE.test(entry.name) ? ignoredEntry(entry, reason, true) : ignoredEntry(entry, 'is not an SQL file');
}

function codeMigration(entry: DirEntry, format: ToolFormat): Migration {
  return nonSqlMigration(entry, format, {
    reason: 'is not an SQL file',
    hint: 'run it with its own tool and mark it as applied with --baseline, rewrite it in SQL, or move it out of the directory',
  });
}

// --- Drizzle 0.x --------------------------------------------------------------------------------------------------

async function readDrizzleMigrations(root: string, entries: readonly DirEntry[]): Promise<ClassifiedEntry[]> {
  const file = path.join(root, DRIZZLE_JOURNAL_PATH);
  const migrations: Migration[] = [];
  for (const [tag, when] of await parseJournal(root)) {
    try {
      migrations.push({ ...(await readMigration(root, `${tag}.sql`, tag, 'Drizzle')), timestampMs: when });
    } catch (cause) {
      const message = `${file} lists a migration that cannot be read: ${tag}.sql`;
      throw new DqliteError('CONFIGURATION', message, { cause, hint: messageOf(cause) });
    }
  }
  const used = new Set(['meta', ...migrations.map(({ file }) => file)]);
  const rest = entries.filter(({ name }) => !used.has(name));
  return [...migrations, ...rest.map(entry => classifyLeftover(entry, `is not listed in ${DRIZZLE_JOURNAL_PATH}`))];
}

async function parseJournal(root: string): Promise<ReadonlyMap<string, number | undefined>> {
  try {
    const { entries } = JSON.parse((await readText(root, DRIZZLE_JOURNAL_PATH)).text) as {
      entries?: Record<string, unknown>[];
    };
    if (!Array.isArray(entries)) throw new Error('the "entries" array is missing');
    const times = new Map<string, number | undefined>();
    for (const [i, { tag, when }] of entries.entries()) {
      const time = when === undefined ? undefined : Number(when);
      if (typeof tag !== 'string' || Number.isNaN(time))
        throw new Error(`entry ${i} needs a "tag" and a numeric "when"`);
      if (times.has(tag)) throw new Error(`it lists ${tag} twice`);
      times.set(tag, time);
    }
    return times;
  } catch (cause) {
    const message = `cannot read Drizzle's journal ${path.join(root, DRIZZLE_JOURNAL_PATH)}: ${messageOf(cause)}`;
    throw new DqliteError('CONFIGURATION', message, { cause });
  }
}

// --- Flyway -------------------------------------------------------------------------------------------------------

/** Sorts by version. A baseline (B) follows the migration (V) with the same version. Repeatable migrations are last. */
function compareFlyway(a: string, b: string): number {
  const [first, second] = [flywayVersion(a), flywayVersion(b)];
  if (first === undefined || second === undefined)
    return first === second ? compare(a, b) : first === undefined ? 1 : -1;
  return compareVersions(first, second) || compare(b, a);
}

/** A `U` file is a down migration in Flyway, but an ordinary one in refinery and TrailBase. Only a matching `V` file shows which it is. */
async function readFlywayDirectory(root: string, entries: readonly DirEntry[]): Promise<ClassifiedEntry[]> {
  const found = await readFlywayMigrations(root, entries);
  const isUndoneBy = (version: string, item: ClassifiedEntry): boolean => {
    const other = 'sql' in item ? flywayVersion(item.name) : undefined;
    if (other === undefined) return false;
    // A baseline may have replaced the `V` file.
    return item.name.startsWith('B') ? compareVersions(version, other) <= 0 : compareVersions(version, other) === 0;
  };
  return found.map(item => {
    const name = path.posix.basename(item.name);
    if ('sql' in item || !name.startsWith('U') || !FLYWAY_FILE.test(name)) return item;
    const renamed = `V${name.slice(1)}`;
    if (found.some(other => isUndoneBy(flywayVersion(renamed)!, other))) return item;
    return {
      name: item.name,
      reason: 'may be a migration or a down migration, because no V file has its version',
      mayBeIntended: true,
      remedy: `if it is a migration, rename it to ${renamed}, and use --baseline --to if it has already run. Otherwise remove it`,
    };
  });
}

/** Reads a Flyway directory, including its subdirectories, as Flyway does. */
async function readFlywayMigrations(root: string, entries: readonly DirEntry[], depth = 0): Promise<ClassifiedEntry[]> {
  const found: ClassifiedEntry[] = [];
  for (const entry of entries) {
    const { name, file, children } = entry;
    if (children !== undefined && depth < MAX_DEPTH) {
      found.push(...(await readFlywayMigrations(root, await listEntries(root, file), depth + 1)));
    } else if (/^(?:before|after)(?:Each)?Migrate(?:Applied|Statement)?(?:__.*)?\.sql$/.test(name)) {
      throw new DqliteError('CONFIGURATION', `${path.join(root, file)} is a Flyway callback, which is not supported`, {
        hint: 'move its SQL into a migration, or move the file out of the directory',
      });
    } else if (!FLYWAY_FILE.test(name)) {
      const isCode = flywayVersion(name) !== undefined && CODE_FILE.test(name);
      found.push(
        isCode
          ? codeMigration(entry, 'Flyway')
          : classifyLeftover(entry, 'does not have a Flyway file name, such as V1__users.sql'),
      );
    } else if (name.startsWith('U')) {
      found.push(ignoredEntry(entry, 'is a down migration'));
    } else {
      const hasSettings = entries.some(other => other.name === `${name}.conf`);
      const settings = hasSettings ? (await readText(root, `${file}.conf`)).text : '';
      found.push(flagFlywayFeatures(await readMigration(root, file, name, 'Flyway'), settings));
    }
  }
  return found;
}

/** Sets `rejection` if the migration uses a Flyway condition or placeholder. `settings` is its `.conf` file. */
function flagFlywayFeatures(migration: Migration, settings: string): Migration {
  const [condition] = /^\s*shouldExecute\b.*/m.exec(settings) ?? [];
  if (condition !== undefined) {
    const reason = `has a condition in its .conf file, which is not supported: ${condition.trim()}`;
    return { ...migration, rejection: { reason, hint: 'remove either the condition or the migration' } };
  }
  const [placeholder] = /\$\{[^}\n]+\}/.exec(migration.sql) ?? [];
  if (placeholder === undefined || /^\s*placeholderReplacement\s*=\s*false\b/m.test(settings)) return migration;
  const reason = `contains the Flyway placeholder ${placeholder}, which is not supported`;
  const hint = `replace the placeholder with its value. If the text is not a placeholder, add placeholderReplacement=false to ${migration.name}.conf`;
  return { ...migration, rejection: { reason, hint } };
}

// --- Numbered files and directories -------------------------------------------------------------------------------

async function readNumberedMigrations(root: string, entries: readonly DirEntry[]): Promise<ClassifiedEntry[]> {
  const names = new Set(entries.map(({ name }) => name.toLowerCase()));
  const isDrizzle = entries.some(
    ({ children }) => children?.includes('migration.sql') && children.includes('snapshot.json'),
  );
  const format = names.has('migration_lock.toml') ? 'Prisma' : isDrizzle ? 'Drizzle' : 'plain';
  const migrations: Migration[] = [];
  const found: ClassifiedEntry[] = [];
  const rest: DirEntry[] = [];
  for (const entry of entries) {
    if (entry.children === undefined && isDownMigration(entry.name.toLowerCase(), names)) {
      found.push(ignoredEntry(entry, 'is a down migration'));
      continue;
    }
    const migration = await (entry.children === undefined
      ? readMigrationFile(root, entry)
      : readSubdirectory(root, entry, format));
    if (migration === undefined) rest.push(entry);
    else migrations.push(migration);
  }
  const isWrangler = migrations.some(({ text }) => text.startsWith('-- Migration number:'));
  const stems = new Set(migrations.map(({ name }) => name.split('.', 1).join()));
  for (const entry of rest) {
    // Assume that a script named after an SQL file is just a loader for that file.
    const hasSqlCounterpart = stems.has(entry.name.split('.', 1).join());
    found.push(
      hasSqlCounterpart && CODE_FILE.test(entry.name)
        ? ignoredEntry(entry, 'is not an SQL file', true)
        : classifyUnrecognized(entry, isWrangler, migrations),
    );
  }
  return [
    ...migrations.map(migration => flagAmbiguousDown(flagYoyoDependencies(migration, migrations), migrations)),
    ...found,
  ];
}

/** Whether a file is a down migration. `scale_down.sql` counts only if `scale_up.sql` or `scale.sql` exists too. */
function isDownMigration(name: string, names: ReadonlySet<string>): boolean {
  if (/\.(?:down|rollback|revert)\.sql$|^\d+\.undo\b|\.undo\.sql$/.test(name)) return true;
  const hasUpCounterpart = ({ 0: word, 1: separator, index }: RegExpExecArray): boolean =>
    [`${separator}up`, `${separator}do`, ''].some(up =>
      names.has(name.slice(0, index) + up + name.slice(index + word.length)),
    );
  return SQL_FILE.test(name) && findDownWords(name).some(hasUpCounterpart);
}

/** Finds every down keyword in a name. There can be several, as in `3_undo_history_down.sql`. */
const findDownWords = (name: string): RegExpExecArray[] => [...name.matchAll(DOWN_WORD)];

/** Sets `rejection` if the file may be a down migration: `1_rollback.sql` runs only if it does not undo `1_create.sql`. */
function flagAmbiguousDown(migration: Migration, all: readonly Migration[]): Migration {
  const countOf = ({ name }: Migration): number =>
    findDownWords(name).length + Number(AMBIGUOUS_DOWN_SUFFIX.test(name));
  const length = countOf(migration);
  if (migration.format !== 'plain' || length === 0) return migration;
  // Extracts the version number, including dotted parts. In `1_2fa.sql` it is 1, because the 2 starts the description.
  const prefixOf = ({ name }: Migration): string | undefined => /^0*(\d+(?:[._-]\d+(?![\da-z]))*)/i.exec(name)?.[1];
  const siblings = all.filter(other => prefixOf(other) === prefixOf(migration) && countOf(other) < length);
  if (siblings.length === 0) return migration;
  const up = siblings.find(({ sql }) => mayReverse(migration.sql, sql));
  if (up === undefined) {
    const warning = `is named like a down migration of ${siblings[0]!.name}, but is treated as an ordinary migration`;
    return { ...migration, warning: migration.warning ?? warning };
  }
  const hint = 'if it is a down migration, rename it to NUMBER.down.sql; otherwise give it a unique number';
  return { ...migration, rejection: { reason: `may be the down migration of ${up.name}`, hint } };
}

async function readMigrationFile(root: string, { name }: DirEntry): Promise<Migration | undefined> {
  if (!SQL_FILE.test(name)) return undefined;
  if (leadingNumber(name) !== undefined) {
    const format = /^\d+\.do\./.test(name) ? 'Postgrator' : /\.up\.sql$/i.test(name) ? 'up/down' : 'plain';
    return readMigration(root, name, name, format);
  }
  // Only sql-migrate runs unnumbered files. Ignore read errors, because an unrelated file can contain anything.
  const migration = await readMigration(root, name, name, 'plain').catch(() => undefined);
  return migration?.format === 'sql-migrate' ? migration : undefined;
}

async function readSubdirectory(
  root: string,
  { name, children }: DirEntry,
  format: ToolFormat,
): Promise<Migration | undefined> {
  if (children!.includes('migration.sql')) {
    if (format === 'plain' && leadingNumber(name) === undefined) return undefined;
    const migration = await readMigration(root, `${name}/migration.sql`, name, format);
    const when = Date.parse(name.replace(/^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d).*/, '$1-$2-$3T$4:$5:$6Z'));
    return /^\d{14}/.test(name) && !Number.isNaN(when) ? { ...migration, timestampMs: when } : migration;
  }
  return children!.includes('up.sql') ? readMigration(root, `${name}/up.sql`, name, 'Diesel') : undefined;
}

function classifyUnrecognized(entry: DirEntry, isWrangler: boolean, migrations: readonly Migration[]): ClassifiedEntry {
  const { name, children } = entry;
  if (leadingNumber(name) === undefined) {
    if (isWrangler && SQL_FILE.test(name)) {
      const reason = 'has no number, but wrangler would apply it';
      return nonSqlMigration(entry, 'plain', { reason, hint: 'give it a number, or move it out of the directory' });
    }
    return classifyLeftover(entry, 'has no number at the start of its name');
  }
  if (children === undefined)
    return CODE_FILE.test(name)
      ? codeMigration(entry, 'plain')
      : ignoredEntry(entry, 'is not an SQL file', !/_test\.go$|\.map$/.test(name));
  if (!children.some(child => SQL_FILE.test(child) || CODE_FILE.test(child)))
    return ignoredEntry(entry, 'has no SQL file', true);
  if (!mayBeMigration(entry, migrations))
    return ignoredEntry(entry, 'is a subdirectory without migration.sql or up.sql', true);
  const reason = 'is a directory without migration.sql or up.sql';
  return nonSqlMigration(entry, 'plain', { reason, hint: 'rename its SQL file, or move it out of the directory' });
}

/** Whether a subdirectory may be a migration. False if it has numbered SQL files or an out-of-sequence number (`2025-retired`). */
function mayBeMigration({ name, children }: DirEntry, migrations: readonly Migration[]): boolean {
  if (children!.some(child => SQL_FILE.test(child) && leadingNumber(child) !== undefined)) return false;
  const number = leadingNumber(name)!;
  const isNear = (other = 0n): boolean => number <= other + 1n || String(number).length === String(other).length;
  return migrations.length === 0 || migrations.some(migration => isNear(leadingNumber(migration.name)));
}

/** Sets `rejection` if a yoyo `-- depends:` line names a later file, because yoyo would run the two in another order. */
function flagYoyoDependencies(migration: Migration, all: readonly Migration[]): Migration {
  const dependencies = /^-- depends:(.*)/m.exec(migration.sql)?.[1]!.trim().split(/\s+/) ?? [];
  const later = dependencies.find(
    id => compareNumbered(id, migration.name) > 0 && all.some(({ name }) => name === `${id}.sql`),
  );
  if (later === undefined) return migration;
  return { ...migration, rejection: { reason: `depends on ${later}, which comes later`, hint: 'renumber the files' } };
}
