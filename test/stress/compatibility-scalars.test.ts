/**
 * Compares the scalar functions, operators and affinities of the last release with the current ones, over a grid of awkward values. A
 * changed result makes stored expression indexes, partial indexes and generated columns disagree with their rows.
 *
 * After an upgrade of SQLite, describe each difference in the changelog and add it to `ACCEPTED`.
 */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { inspect, isDeepStrictEqual } from 'node:util';
import Database from '../../src/drivers/sync/index.ts';
import { lastReleaseDirectory } from '../support/builds/last-release.ts';

/** Patterns for the expressions whose results may differ, by reason. A pattern that matches no difference fails the test. */
const ACCEPTED: Readonly<Record<string, RegExp>> = {
  'a numeric column stores a negative zero as zero': /^UPDATE typed SET (?:INTEGER|REAL|NUMERIC) = (?:-0\.0|'-0\.00') /,
};

/** Every call of one or two arguments gets all combinations of these. */
const VALUES =
  `NULL | 0 | 1 | -1 | 2 | 4 | 8 | 300 | 9223372036854775807 | -9223372036854775808 | 0.0 | -0.0 | 0.5 | -2.5 | 1.005
  | 1453 / 1440.0 * 7 | 1e15 | 1e308 | 5e-324 | 9e999 | -9e999 | 2460000.5 | '' | ' 7 ' | '-0.00' | '1e3' | '0x10' | '12abc' | 'inf'
  | '-Inf' | 'NaN' | 'a' | 'Äb ß😀' | 'a' || char(0) || 'b' | '%a_' | x'' | x'00' | x'3132' | x'ff80' | '2024-02-29' | '2023-02-30 10:00'
  | '22:00:59.9996-05:00' | 'subsec' | 'auto' | 'unixepoch' | '+1 month' | 'start of day' | 'end of month' | 'weekday 1' | '%.15g'
  | '%5.2f %s' | '%d %q' | '%F %T %j %V %s %J' | '{"a":[1,2.50,null]}' | '[1,"é",{}]' | '{a:0x1F,}' | jsonb('[1]') | '$' | '$.a'
  | '$[#-1]'`.split(/\s+\| /);
/** Calls of three arguments get all combinations of these. */
const FEW_VALUES = `NULL | 0 | 1 | -1 | 4 | '' | 'a' | 'Äb ß😀' | x'' | '2023-02-30 10:00' | 'subsec' | '%5.2f %s'
  | '[1,"é",{}]' | '$' | '$[#-1]'`.split(/\s+\| /);

const BINARY_OPERATORS = '+,-,*,/,%,||,&,|,<<,>>,=,<,IS,AND,OR,->,->>,LIKE,GLOB,COLLATE NOCASE <,COLLATE RTRIM ='.split(
  ',',
);
const TYPES = ['INTEGER', 'REAL', 'NUMERIC', 'TEXT', 'BLOB'];
/** Their results depend on chance, the clock or the build, or their arguments are sizes that the grid makes too large. */
const OMITTED = /^(?:random|randomblob|zeroblob|current_\w+|sqlite_\w+|fts5_source_id|fts5_locale)$/;
/** 'subsec' in place of a time means the current time, and so does a missing one. */
const READS_CLOCK =
  /^(?:date|time|datetime|julianday|unixepoch)\('subsec'|^timediff\(.*'subsec'|^strftime\([^,]*(?:\)$|, 'subsec')/;

/** Returns expressions and statements with `@` for each operand. Aggregates are included, with one row. */
function* formsOf(db: Database): Generator<string> {
  const functions = db.prepare('SELECT DISTINCT name, narg FROM pragma_function_list ORDER BY 1, 2').raw().all() as [
    string,
    number,
  ][];
  assert.ok(functions.length > 100);
  for (const [name, arity] of functions.filter(([name]) => !OMITTED.test(name))) {
    for (const count of [1, 2, 3])
      if (arity < 0 || arity === count)
        yield `${/^\w+$/.test(name) ? name : `"${name}"`}(${Array(count).fill('@').join(', ')})`;
  }
  yield* ['-@', '~@', 'NOT @', ...TYPES.map(type => `CAST(@ AS ${type})`)];
  yield* TYPES.map(type => `UPDATE typed SET ${type} = @ RETURNING ${type}`);
  yield* BINARY_OPERATORS.map(operator => `@ ${operator} @`);
}

/** Returns all combinations of `count` positions in `VALUES`. */
function gridOf(count: number): number[][] {
  const positions = [...VALUES.keys()].filter(i => count < 3 || FEW_VALUES.includes(VALUES[i]!));
  let grid: number[][] = [[]];
  for (let i = 0; i < count; i++) grid = grid.flatMap(list => positions.map(position => [...list, position]));
  return grid;
}

function open(Driver: typeof Database): Database {
  const db = new Driver(':memory:');
  db.exec(
    `CREATE TABLE grid (id INTEGER PRIMARY KEY, v); INSERT INTO grid VALUES ${VALUES.map((v, i) => `(${i}, ${v})`).join()}`,
  );
  db.exec(`CREATE TABLE typed (${TYPES.map(type => `${type} ${type}`).join()}); INSERT INTO typed DEFAULT VALUES`);
  return db;
}

/** The wording of an error may change, because no index stores it. */
function orError<T>(work: () => T): T | 'error' {
  try {
    return work();
  } catch (error) {
    if (!(error as { code?: string }).code?.startsWith('SQLITE_')) throw error;
    return 'error';
  }
}

/** Returns the results over the grid. The bytes show what decoding would hide in invalid text. */
function evaluate(db: Database, form: string, grid: readonly number[][]): unknown[] {
  const expression = form.replaceAll('@', '(SELECT v FROM grid WHERE id = ?)');
  const query = `WITH r (v) AS MATERIALIZED (SELECT ${expression}) SELECT v, iif(typeof(v) = 'text', hex(v)) FROM r`;
  const statement = orError(() =>
    db
      .prepare(form.startsWith('UPDATE') ? expression : query)
      .raw()
      .safeIntegers(),
  );
  return grid.map(positions => (statement === 'error' ? statement : orError(() => statement.get(...positions))));
}

test('scalar functions and operators return the same results as in the last release', async t => {
  const entry = pathToFileURL(path.join(lastReleaseDirectory(), 'dist/lib/drivers/sync/index.js'));
  const release = (await import(entry.href)) as { default: typeof Database };
  const [old, current] = [open(release.default), open(Database)];
  t.after(() => [old.close(), current.close()]);
  // Many calls fail, and their stacks would take most of the time.
  Error.stackTraceLimit = 0;
  const unused = new Set(Object.keys(ACCEPTED));
  const report: string[] = [];
  const show = (result: unknown): string => inspect(Array.isArray(result) ? result[0] : result).slice(0, 60);
  for (const form of new Set(formsOf(old))) {
    const grid = gridOf(form.split('@').length - 1);
    const [before, after] = [evaluate(old, form, grid), evaluate(current, form, grid)];
    const differences = grid.flatMap((positions, i) => {
      if (isDeepStrictEqual(before[i], after[i])) return [];
      const operands = positions.values();
      const expression = form.replaceAll('@', () => VALUES[operands.next().value!]!);
      if (READS_CLOCK.test(expression)) return [];
      const reason = Object.keys(ACCEPTED).find(key => ACCEPTED[key]!.test(expression));
      if (reason !== undefined) unused.delete(reason);
      return reason === undefined ? [`  ${expression} was ${show(before[i])}, and is ${show(after[i])}`] : [];
    });
    if (differences.length > 0)
      report.push(`${form}: ${differences.length} results differ`, ...differences.slice(0, 8));
  }
  assert.ok(report.length === 0, report.join('\n'));
  assert.deepEqual([...unused], [], 'remove these from ACCEPTED');
});
