/**
 * Random accidents to random schemas, then undo.
 * Either nothing changes, or the result is sound and equals the restore point except for what the notes name.
 *
 * `SEEDS=1000 npm run system -- undo-random` runs more seeds.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError, messageOf } from '../../src/base/lib/errors.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import type { UndoOptions } from '../../src/recovery/index.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { FIRST_SEED, seedCount, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { RandomSchema } from '../support/archive/random-accidents.ts';
import { RandomMoves } from '../support/archive/random-moves.ts';
import { RandomOwners } from '../support/archive/random-owners.ts';
import { UndoScene } from '../support/archive/undo.ts';
import { repetitions } from '../support/gate.ts';

const RUNS = seedCount(repetitions(60, { gate: 9 }));
/** A database with the ballast is too large to be replaced as a file, so it is restored by SQL. */
const MAX_TRANSACTION_BYTES = 1024 * 1024;
const BALLAST = 'INSERT INTO ballast VALUES (zeroblob(600000))';

interface State {
  /** By name. */
  readonly definitions: Record<string, { readonly table: string; readonly sql: string }>;
  /** Sorted, by table. For an FTS5 table without text, what searches find. */
  readonly rows: Record<string, string[]>;
  readonly version: string[];
  /** Failed checks, dangling references, rows with the wrong parent, and indexes that do not match their table. */
  readonly faults: string[];
}

async function stateOf(scene: UndoScene, { tables }: RandomSchema): Promise<State> {
  const rowsOf = (sql: string): Promise<string[]> =>
    scene.rows(sql).then(
      rows => rows.sort(),
      (error: unknown) => [messageOf(error)],
    );
  const objects = await scene.db.query<{ name: string; table: string; sql: string; type: string }>(
    `SELECT name, tbl_name AS "table", sql, s.type FROM sqlite_schema AS s WHERE name NOT GLOB 'sqlite_*' AND name <> 'ballast'
     AND name NOT IN (SELECT name FROM pragma_table_list WHERE type = 'shadow')`,
  );
  const indexes = tables.flatMap(table => table.indexes.map(index => ({ ...index, table: table.name })));
  const definitions = Object.fromEntries(objects.map(({ name, table, sql }) => [name, { table, sql }]));
  const rows: State['rows'] = {};
  const faults = (await rowsOf('PRAGMA integrity_check')).filter(line => line !== 'ok');
  for (const { name, sql } of objects.filter(({ type }) => type === 'table')) {
    const search = sql.includes('content=') ? indexes.find(index => index.name === name)?.has : undefined;
    rows[name] = await rowsOf(search ?? `SELECT * FROM ${name}`);
    if (!sql.includes('fts5')) continue;
    const check = `INSERT INTO ${name} (${name}, rank) VALUES ('integrity-check', ${name.endsWith('partial') ? 0 : 1})`;
    await scene.db.exec(check).catch(() => faults.push(`index ${name} is corrupt`));
  }
  for (const { name, table, has, wants } of indexes.filter(index => index.name in rows && index.table in rows)) {
    if ((await rowsOf(has)).join() !== (await rowsOf(wants)).join())
      faults.push(`index ${name} does not match ${table}`);
  }
  for (const [name, { table, sql }] of Object.entries(definitions)) {
    const parent = /REFERENCES "?(\w+)/.exec(sql)?.[1];
    if (name !== table || parent === undefined) continue;
    const found = parent in rows ? `(SELECT p.tag FROM ${parent} AS p WHERE p.id = +c.parent)` : 'NULL';
    const sqlOfFaults = `SELECT iif(${found} IS NULL, 'dangling', 'adopted') || ' ${name} ' || c.tag FROM ${name} AS c
      WHERE c.parent IS NOT NULL AND ${found} IS NOT c.parent_tag`;
    faults.push(...(await rowsOf(sqlOfFaults)));
  }
  return { definitions, rows, faults, version: await rowsOf('PRAGMA user_version') };
}

function optionsFor(
  random: SeededRandom,
  { tables }: RandomSchema,
  { definitions }: State,
  accidents: string[],
): UndoOptions {
  if (random.below(4) === 0) return {};
  const others = ['doc', 'box', ...tables.flatMap(({ indexes }) => indexes.map(({ name }) => name))];
  const isHit = (name: string): boolean =>
    accidents.some(sql => new RegExp(`(FROM|UPDATE|TABLE|INTO) ${name} ?\\b`).test(sql));
  const names = [
    ...tables.map(({ name }) => name).filter(name => random.below(4) < (isHit(name) ? 3 : 1)),
    ...others.filter(name => name in definitions && random.below(8) < (isHit(name) ? 4 : 1)),
  ];
  return { tables: names.length > 0 ? [...new Set(names)] : ['t0'], missing: random.below(2) === 0 };
}

/** Returns the multiset difference of `all` and `removed`. */
function without(all: readonly string[], removed: readonly string[]): string[] {
  const rest = [...all];
  for (const row of removed) if (rest.includes(row)) rest.splice(rest.indexOf(row), 1);
  return rest;
}

function assertTablesRestored(schema: RandomSchema, options: UndoOptions, states: State[], notes: string[]): void {
  const [then, before, after] = states as [State, State, State];
  const named = options.tables!;
  const isNoted = (name: string): boolean => notes.some(note => new RegExp(`\\b${name}\\b`).test(note));
  for (const fault of without(after.faults, before.faults)) {
    const [kind, name, , , , table = ''] = fault.split(' ') as [string, string, ...string[]];
    // The rows that a dropped table has left in an index count as a fault only once the table is back.
    const isTolerable =
      kind === 'index' ? table !== '' && !(table in before.rows) : kind === 'adopted' && options.missing !== true;
    assert.ok(isTolerable && isNoted(name), `new fault: ${fault}`);
  }
  const isIndex = (name: string): boolean =>
    schema.tables.some(({ indexes }) => indexes.some(index => index.name === name));
  for (const [name, rows] of Object.entries(before.rows).filter(([table]) => !isIndex(table))) {
    if (!named.includes(name)) assert.deepEqual(after.rows[name], rows, `${name} is untouched`);
    else if (options.missing === true) assert.deepEqual(without(rows, after.rows[name]!), [], `${name} keeps its rows`);
  }
  for (const name of named.filter(table => !isIndex(table))) {
    if (options.missing !== true) assert.deepEqual(after.rows[name], then.rows[name], `${name} is restored`);
    // Restored rows get the default of a column that an accident has added.
    const suffix = after.definitions[name]!.sql.includes('extra DEFAULT 1') ? '|1' : '';
    const wanted = then.rows[name]!.map(row => row + suffix);
    const absent = without(wanted, after.rows[name]!).length;
    const counts = notes
      .filter(note => note.startsWith(`${name}: some rows are skipped`))
      .map(note => note.split('; ').length);
    assert.equal(
      absent,
      counts.reduce((sum, count) => sum + count, 0),
      `the notes name each row that ${name} lacks`,
    );
  }
  for (const name of new Set([...Object.keys(then.definitions), ...Object.keys(after.definitions)])) {
    const [wanted, found] = [then.definitions[name], after.definitions[name]];
    if (!named.includes((wanted ?? found)!.table.replace(/_view$/, '')) || wanted?.sql === found?.sql) continue;
    assert.ok(isNoted(name), `${name} differs, and no note says so`);
  }
  assert.ok(after.version.join() === then.version.join() || isNoted('user_version'));
  for (const table of schema.tables) {
    const isFaulty = (index: string): boolean => after.faults.some(fault => fault.startsWith(`index ${index} `));
    if (named.includes(table.name) && options.missing !== true) {
      for (const { name } of table.indexes.filter(({ kind }) => kind !== 'shared'))
        assert.ok(!isFaulty(name), `${name} is restored`);
    }
    // Rows that went with a restored parent.
    const parentTags = (state: State): string[] =>
      (state.rows[table.parent?.name ?? ''] ?? []).map(row => row.split('|')[1]!);
    const returned = without(parentTags(after), parentTags(before));
    const tagsNow = (after.rows[table.name] ?? []).map(row => row.split('|')[1]!);
    const lost = then.rows[table.name]!.map(row => row.split('|')).filter(
      row => returned.includes(row.at(-1)!) && !tagsNow.includes(row[1]!),
    );
    assert.ok(lost.length === 0 || isNoted(table.name), `${table.name} has lost rows by cascade, and no note says so`);
  }
}

/** Returns what undo has done. */
async function run(cluster: TestCluster, seed: number): Promise<'refused' | 'restored' | 'nothing'> {
  const random = new SeededRandom(seed);
  const schema = new RandomSchema(random);
  const ballast = random.below(2) === 0 ? ['CREATE TABLE ballast (b)', BALLAST, BALLAST] : [];
  const setup = schema.setup.filter(sql => sql !== '').join(';\n');
  const scene = await UndoScene.play(cluster, [`BEGIN; ${setup}; COMMIT`, ...ballast].join(';\n'));
  if (seed % 4 === 0) scene.laterLog = undefined;
  const accidents = Array.from({ length: 1 + random.below(8) }, () => schema.accident());
  const then = await stateOf(scene, schema);
  const options = optionsFor(random, schema, then, accidents);
  let notes: string[] = [];
  try {
    for (const sql of accidents) await scene.db.exec(sql).catch(() => {});
    const before = await stateOf(scene, schema);
    const isConfirmed = seed % 3 !== 0;
    const preview = await scene.preview({ ...options, omitsDigests: !isConfirmed }).catch(() => undefined);
    if (options.missing === true && preview?.notes.some(note => note.includes('some rows are skipped')) === true) {
      await assert.rejects(scene.undo({ ...options, force: false, allOrNothing: true }), { code: 'CONFIGURATION' });
      assert.deepEqual(await stateOf(scene, schema), before, 'with allOrNothing, a skipped row changes nothing');
    }
    const confirmed = isConfirmed ? preview?.differences : undefined;
    const outcome = await scene.undo({ ...options, confirmed }).catch((error: unknown) => error as DqliteError);
    const after = await stateOf(scene, schema);
    if (!Array.isArray(outcome)) {
      assert.ok(
        outcome instanceof DqliteError && outcome.code === 'CONFIGURATION' && outcome.hint !== undefined,
        outcome,
      );
      assert.doesNotMatch(outcome.message, /since the preview/);
      assert.ok(options.tables !== undefined, `a whole database is always restored: ${outcome.message}`);
      assert.deepEqual(after, before, 'a refusal changes nothing');
      return 'refused';
    }
    notes = outcome;
    assert.equal(preview?.refusal, undefined);
    if (options.tables === undefined) assert.deepEqual(after, then);
    else assertTablesRestored(schema, options, [then, before, after], notes);
    if (options.missing === true) {
      await scene.undo(options).catch((error: DqliteError) => assert.equal(error.code, 'CONFIGURATION'));
      assert.deepEqual(await stateOf(scene, schema), after, 'a second undo changes nothing');
    }
    const isNothing = preview!.differences.length === 0;
    if (isNothing) assert.deepEqual(after, before, 'the preview has announced no change');
    return isNothing ? 'nothing' : 'restored';
  } catch (error) {
    const story = [`seed ${seed}`, setup, '-- accidents', ...accidents, JSON.stringify(options), ...notes].join('\n');
    throw new Error(`${messageOf(error)}\n${story}`, { cause: error });
  } finally {
    await scene.close();
  }
}

test('undo after random changes either restores the data, reports what it skipped, or changes nothing', async t => {
  const cluster = await TestCluster.start(t, 1, { engine: { sqlite: { maxTransactionBytes: MAX_TRANSACTION_BYTES } } });
  const counts = { refused: 0, restored: 0, nothing: 0 };
  for (let seed = FIRST_SEED; seed < FIRST_SEED + RUNS; seed++) counts[await run(cluster, seed)]++;
  t.diagnostic(JSON.stringify(counts));
  if (!USES_DEFAULT_SEEDS) return;
  assert.ok(counts.restored > counts.refused, `undo refuses too often: ${JSON.stringify(counts)}`);
});

/** Rows are told apart by their tags. Returns what the revert has done. */
async function runRevert(cluster: TestCluster, seed: number): Promise<'refused' | 'reverted' | 'conflicts'> {
  const random = new SeededRandom(seed);
  const schema = new RandomSchema(random);
  const setup = schema.setup.filter(sql => sql !== '').join(';\n');
  const scene = await UndoScene.play(cluster, `BEGIN; ${setup}; COMMIT`);
  if (seed % 4 === 0) scene.laterLog = undefined;
  const write = (): string => {
    const sql = schema.accident();
    return /^(?:DELETE FROM|UPDATE|INSERT INTO) (?:t\d|doc|box) /.test(sql) ? sql : write();
  };
  const [entry, later] = [1 + random.below(4), random.below(5)].map(length => Array.from({ length }, write));
  let notes: string[] = [];
  try {
    const before = await stateOf(scene, schema);
    for (const sql of entry!) await scene.db.exec(sql).catch(() => {});
    await scene.endEntry();
    const written = await stateOf(scene, schema);
    for (const sql of later!) await scene.db.exec(sql).catch(() => {});
    const live = await stateOf(scene, schema);
    const { differences, refusal } = await scene.previewRevert({ omitsDigests: false });
    if (refusal !== undefined) {
      await assert.rejects(scene.revert(), { code: 'CONFIGURATION' });
      assert.deepEqual(await stateOf(scene, schema), live, 'a refusal changes nothing');
      return 'refused';
    }
    const allOrNothing = (await scene.previewRevert({ allOrNothing: undefined })).refusal === undefined;
    assert.ok(!allOrNothing || differences.every(({ conflicts = 0 }) => conflicts === 0));
    if (!allOrNothing) {
      await assert.rejects(scene.revert({ allOrNothing: undefined }), { code: 'CONFIGURATION', committed: false });
      assert.deepEqual(await stateOf(scene, schema), live, 'by default, a conflict changes nothing');
    }
    notes = await scene.revert({ allOrNothing, confirmed: differences });
    const after = await stateOf(scene, schema);
    // The documented limit: a row that the entry replaced by one with nearly the same values counts as updated.
    const hasTwin = schema.tables.some(({ name }) => {
      const untagged = (row: string): string => row.replace(/\|r\d+/, '');
      return without(written.rows[name]!, before.rows[name]!).some(row =>
        before.rows[name]!.map(untagged).includes(untagged(row)),
      );
    });
    const faults = without(after.faults, live.faults);
    assert.deepEqual(
      faults.filter(fault => !hasTwin || !fault.startsWith('adopted')),
      [],
    );
    const hasConflicts = differences.some(({ conflicts }) => conflicts! > 0);
    if (later!.length === 0) assert.deepEqual([after.rows, hasConflicts], [before.rows, false]);
    for (const { name } of schema.tables) {
      const states = [before, written, live, after].map(
        ({ rows }) => new Map(rows[name]!.map(row => [row.split('|')[1], row])),
      );
      let left = 0;
      for (const tag of new Set(states.flatMap(state => [...state.keys()]))) {
        const [a, b, c, d] = states.map(state => state.get(tag));
        if (a === b || b !== c) assert.equal(d, c, `${name} ${tag} keeps its later state`);
        else if (d !== a) left += (assert.equal(d, c, `${name} ${tag} is reverted or unchanged`), 1);
      }
      const isNoted = notes.some(note => note.startsWith(`${name}: some rows are not reverted`));
      assert.ok(left === 0 || isNoted, `${name} has rows that are not reverted, and no note says so`);
    }
    await scene.revert();
    assert.deepEqual(await stateOf(scene, schema), after, 'a second revert changes nothing');
    return hasConflicts ? 'conflicts' : 'reverted';
  } catch (error) {
    const story = [`seed ${seed}`, setup, '-- entry', ...entry!, '-- later', ...later!, ...notes].join('\n');
    throw new Error(`${messageOf(error)}\n${story}`, { cause: error });
  } finally {
    await scene.close();
  }
}

test('reverting an entry keeps later writes, constraints and search indexes, and reports what it skips', async t => {
  const cluster = await TestCluster.start(t, 1);
  const counts = { refused: 0, reverted: 0, conflicts: 0 };
  for (let seed = FIRST_SEED; seed < FIRST_SEED + RUNS / 3; seed++) counts[await runRevert(cluster, seed)]++;
  t.diagnostic(JSON.stringify(counts));
  if (!USES_DEFAULT_SEEDS) return;
  assert.ok(counts.reverted > counts.refused, `too little is reverted: ${JSON.stringify(counts)}`);
});

/** Returns whether rows were kept because they may have moved. */
async function runMoves(cluster: TestCluster, seed: number): Promise<boolean> {
  const random = new SeededRandom(seed);
  const moves = new RandomMoves(random);
  const scene = await UndoScene.play(cluster, `BEGIN; ${moves.setup}; COMMIT`);
  const entry = Array.from({ length: 1 + random.below(2) }, () => moves.move());
  const later = Array.from({ length: random.below(4) }, () => moves.write());
  const options = { merge: random.chance(0.3) };
  const tags = (): Promise<string[]> =>
    scene.rows('SELECT tag FROM t UNION SELECT tag FROM child UNION SELECT tag FROM old');
  const rows = async (): Promise<string[]> => (await scene.rows('SELECT * FROM t')).sort();
  let notes: string[] = [];
  try {
    const [before, rowsBefore] = [await tags(), await rows()];
    for (const sql of entry) await scene.db.exec(sql).catch(() => {});
    await scene.endEntry();
    for (const sql of later) await scene.db.exec(sql).catch(() => {});
    const survivors = (await tags()).filter(tag => before.includes(tag));
    notes = await scene.revert(options);
    assert.deepEqual(without(survivors, await tags()), [], 'no row is lost');
    if (later.length === 0) assert.deepEqual([await rows(), notes], [rowsBefore, []]);
    const first = [await rows(), await tags()];
    await scene.revert(options);
    assert.deepEqual([await rows(), await tags()], first, 'a second revert changes nothing');
    await scene.assertSound();
    return notes.some(note => /earlier keys|moved from/.test(note));
  } catch (error) {
    const story = [
      `seed ${seed}`,
      moves.setup,
      '-- entry',
      ...entry,
      '-- later',
      ...later,
      JSON.stringify(options),
      ...notes,
    ];
    throw new Error(`${messageOf(error)}\n${story.join('\n')}`, { cause: error });
  } finally {
    await scene.close();
  }
}

test('reverting an entry loses no row that existed before it and still exists, under any key or in any table', async t => {
  const cluster = await TestCluster.start(t, 1);
  let kept = 0;
  for (let seed = FIRST_SEED; seed < FIRST_SEED + (kept > 0 ? 1 : 20) * RUNS; seed++)
    kept += Number(await runMoves(cluster, seed));
  t.diagnostic(JSON.stringify({ kept }));
  if (!USES_DEFAULT_SEEDS) return;
  assert.ok(kept > 0, 'no run has kept a moved row');
});

/** For each row, keyed like `t0 5`: when it was inserted, its name, and its parents. */
type Rows = Map<string, { readonly birth: string; readonly name: string; readonly parents: string[] }>;

async function ownedRows(scene: UndoScene, { tables }: RandomOwners): Promise<Rows> {
  const rows: Rows = new Map();
  for (const { name: table, parents } of tables) {
    const born = `(SELECT max(number) FROM birth WHERE source = '${table}' AND id = t.id)`;
    const columns = parents.map((parent, i) => `'${parent} ' || p${i}`).join(', ');
    for (const row of await scene.rows(`SELECT id, ${born}, name, ${columns} FROM ${table} AS t ORDER BY id`)) {
      const [id, birth, name, ...keys] = row.split('|') as [string, string, string, ...string[]];
      rows.set(`${table} ${id}`, { birth, name, parents: keys.filter(key => key !== 'null') });
    }
  }
  return rows;
}

function ancestorsOf(rows: Rows, row: string): string[] {
  const found = new Set(rows.get(row)!.parents);
  for (const key of found) for (const parent of rows.get(key)!.parents) found.add(parent);
  return [...found];
}

/** Returns the number of restored rows, and of rows that were skipped because a distant ancestor was replaced. */
async function runWithOwners(cluster: TestCluster, seed: number): Promise<[number, number]> {
  const schema = new RandomOwners(new SeededRandom(seed));
  const scene = await UndoScene.play(cluster, `BEGIN; ${schema.setup.join(';\n')}; COMMIT`);
  const accidents = schema.accidents();
  let notes: string[] = [];
  try {
    const then = await ownedRows(scene, schema);
    await scene.db.exec(`BEGIN; ${accidents.join(';\n')}; COMMIT`);
    const before = await ownedRows(scene, schema);
    notes = await scene.undo({ tables: schema.tables.map(({ name }) => name), missing: true });
    const after = await ownedRows(scene, schema);
    await scene.assertSound();
    const isNoted = (row: string, text: string): boolean => {
      const [table, id] = row.split(' ');
      return notes.some(note => new RegExp(`^${table}: ${text}.*(id ${id}\\b|more$)`).test(note));
    };
    const differs = (key: string): boolean => before.has(key) && before.get(key)!.name !== then.get(key)!.name;
    const isReplaced = (key: string): boolean => differs(key) && before.get(key)!.birth !== then.get(key)!.birth;
    // The documented limit: an exact copy of a deleted row, with the same owners, hides the reuse of lower keys.
    const reborn = [...then.keys()].filter(key => before.has(key) && before.get(key)!.birth !== then.get(key)!.birth);
    const hasNewOwner = (key: string): boolean => [key, ...ancestorsOf(then, key)].some(isReplaced);
    const isHidden = reborn.some(
      (key, i) =>
        hasNewOwner(key) && reborn.slice(i).some(copy => copy.startsWith(key.slice(0, 3)) && !hasNewOwner(copy)),
    );
    let [restored, distant] = [0, 0];
    for (const row of [...then.keys()].filter(key => !before.has(key))) {
      const ancestors = ancestorsOf(then, row);
      if (after.has(row)) {
        restored++;
        // A restored parent is covered by the note about its own parent.
        const isWarned = [row, ...ancestors].some(key => isNoted(key, 'some restored rows .*sqlite_sequence'));
        assert.ok(isWarned || isHidden || !ancestors.some(isReplaced), `${row} is given to a new owner`);
      } else {
        assert.ok(isNoted(row, 'some rows are skipped'), `${row} is skipped, and no note says so`);
        assert.ok(ancestors.some(differs), `${row} is skipped although none of its ancestors has changed`);
        if (
          !isHidden &&
          ancestors.some(isReplaced) &&
          then.get(row)!.parents.every(key => before.has(key) && !differs(key))
        )
          distant++;
      }
    }
    return [restored, distant];
  } catch (error) {
    const story = [`seed ${seed}`, ...schema.setup, '-- accidents', ...accidents, ...notes].join('\n');
    throw new Error(`${messageOf(error)}\n${story}`, { cause: error });
  } finally {
    await scene.close();
  }
}

/** Returns whether the first run both restored and skipped rows. */
async function runTwice(cluster: TestCluster, seed: number): Promise<boolean> {
  const random = new SeededRandom(seed);
  const schema = new RandomOwners(random);
  const scene = await UndoScene.play(cluster, `BEGIN; ${schema.setup.join(';\n')}; COMMIT`);
  if (seed % 8 === 0) scene.laterLog = undefined;
  const tables = schema.tables.map(({ name }) => name);
  const accidents = schema.accidents();
  const hasCounters = schema.setup.some(sql => sql.includes('AUTOINCREMENT'));
  if (hasCounters && random.chance(0.5)) accidents.splice(tables.length, 0, 'DELETE FROM sqlite_sequence');
  // The entry has the deletes, and sometimes the writes that reuse their keys.
  const entry = accidents.splice(0, random.chance(0.5) ? tables.length : 1 + random.below(accidents.length));
  const later = random.chance(0.5) ? accidents : [`BEGIN; ${accidents.join(';\n')}; COMMIT`];
  const options = { tables, merge: random.chance(0.3), missing: random.chance(0.5) };
  const undo = (): Promise<string[]> =>
    options.missing ? scene.undo(options) : scene.revert({ merge: options.merge });
  try {
    await scene.db.exec(`BEGIN; ${entry.join(';\n')}; COMMIT`);
    await scene.endEntry();
    for (const sql of later) await scene.db.exec(sql);
    const live = await ownedRows(scene, schema);
    const notes = await undo();
    const first = await ownedRows(scene, schema);
    await undo();
    assert.deepEqual(await ownedRows(scene, schema), first, notes.join('\n'));
    await scene.assertSound();
    return first.size > live.size && notes.some(note => note.includes('reused keys'));
  } catch (error) {
    const story = [
      `seed ${seed}`,
      ...schema.setup,
      '-- entry',
      ...entry,
      '-- later',
      ...later,
      JSON.stringify(options),
    ];
    throw new Error(`${messageOf(error)}\n${story.join('\n')}`, { cause: error });
  } finally {
    await scene.close();
  }
}

test('repeating an undo changes nothing, even if later writes reused primary keys', async t => {
  const cluster = await TestCluster.start(t, 1);
  let partial = 0;
  for (let seed = FIRST_SEED; seed < FIRST_SEED + (partial > 0 ? 1 : 20) * RUNS; seed++)
    partial += Number(await runTwice(cluster, seed));
  t.diagnostic(JSON.stringify({ partial }));
  if (!USES_DEFAULT_SEEDS) return;
  assert.ok(partial > 0, 'no run has both restored and skipped rows');
});

test('undo does not attach rows to a new parent that reuses the key of a deleted parent and resembles it', async t => {
  const cluster = await TestCluster.start(t, 1);
  const counts = { restored: 0, distant: 0 };
  // Few runs replace a distant ancestor, so continue until one has.
  for (let seed = FIRST_SEED; seed < FIRST_SEED + (counts.distant > 0 ? 2 : 20) * RUNS; seed++) {
    const [restored, distant] = await runWithOwners(cluster, seed);
    counts.restored += restored;
    counts.distant += distant;
  }
  t.diagnostic(JSON.stringify(counts));
  if (!USES_DEFAULT_SEEDS) return;
  assert.ok(counts.restored > 0 && counts.distant > 0, `the accidents miss a case: ${JSON.stringify(counts)}`);
});
