/** Compares the row diff with SQLite's own view of every row, after random SQL. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../base/lib/random.ts';
import { isUtf16 } from '../pages/index.ts';
import { attempt, numbers, World } from '../sqlite/sqlite.test.helpers.ts';
import { changedTables, diffRows, MalformedPageError, PageHints, type DiffVersion } from './index.ts';
import { rowText, Subject, versionOf, withoutPauses } from './row-diff.test.helpers.ts';
import { FIRST_SEED, seedCount, seeds, USES_DEFAULT_SEEDS } from '../../../test/support/seeds.ts';
import { repetitions } from '../../../test/support/gate.ts';

const SEEDS = seedCount(repetitions(8, { gate: 2 }));
const STEPS = 40;

const TABLES: Readonly<Record<string, string>> = {
  plain: '(k INTEGER PRIMARY KEY, v, n REAL)',
  heap: '(k, v, n)',
  named: '(k TEXT PRIMARY KEY, v, n INT)',
  counted: '(k INTEGER PRIMARY KEY AUTOINCREMENT, v, n)',
  clustered: '(v, n, k, PRIMARY KEY (k DESC)) WITHOUT ROWID',
  nocase: '(k TEXT COLLATE NOCASE, v, n, PRIMARY KEY (n, k)) WITHOUT ROWID',
  wide: '(k, v NOT NULL, n, PRIMARY KEY (v COLLATE RTRIM, k)) WITHOUT ROWID',
  computed: '(a AS (n + 1), k INTEGER PRIMARY KEY, b AS (length(v)) STORED, v, n)',
  child: '(k REFERENCES plain ON DELETE CASCADE ON UPDATE CASCADE, v, n)',
};

const SETUP = `PRAGMA foreign_keys = ON;
  ${Object.entries(TABLES)
    .map(([name, body]) => `CREATE TABLE ${name} ${body};`)
    .join('')}
  CREATE INDEX heap_v ON heap (v);
  CREATE VIRTUAL TABLE search USING fts5 (v);
  CREATE TRIGGER copy AFTER INSERT ON counted BEGIN INSERT INTO search VALUES (substr(hex(new.v), 1, 40)); END;`;

function statement(random: SeededRandom): string {
  const table = random.pick(Object.keys(TABLES));
  const size = random.pick([3, 10, 100, 100, 900, 1100, 4200, 9000, 20_000]);
  const count = 1 + random.below(Math.min(300, 60_000 / size));
  const first = random.pick([1, 1, 1, 1, -300, 2 ** 40]) + random.below(300);
  const word = 'char(65 + value % 3 * 32) || value';
  const key =
    table === 'nocase' ? word : random.pick(['value', 'value', 'value * 3', table === 'clustered' ? word : 'value']);
  const value = random.pick([
    `randomblob(${size})`,
    `hex(randomblob(${size >> 1}))`,
    `zeroblob(${size})`,
    'value / 4.0',
  ]);
  const some = random.pick([
    `n % 7 = ${random.below(7)}`,
    `k BETWEEN ${first} AND ${first + count}`,
    `k = ${first}`,
    'true',
  ]);
  const insert = `INSERT OR ${random.pick(['IGNORE', 'REPLACE'])} INTO ${table} (k, v, n) SELECT ${key}, ${value}, value % 50 + 2 FROM ${numbers(count, first)}`;
  const frequent = [
    insert,
    insert,
    insert,
    `UPDATE ${table} SET v = randomblob(${Math.min(size, 1100)}) WHERE ${some}`,
    // These two keep the size of a row, so SQLite overwrites single overflow pages.
    `UPDATE ${table} SET n = n % 50 + 3 WHERE ${some}`,
    `UPDATE ${table} SET v = substr(v, 1, length(v) - 2) || hex(randomblob(1)) WHERE typeof(v) = 'text' AND ${some}`,
    `DELETE FROM ${table} WHERE ${some}`,
  ];
  const rare = [
    `UPDATE OR REPLACE ${table} SET k = k + 1000 WHERE ${some}`,
    `DELETE FROM ${table}`,
    `DELETE FROM search WHERE rowid % 3 = ${random.below(3)}`,
    `SAVEPOINT s; ${insert}; ROLLBACK TO s; RELEASE s`,
    `DROP TABLE ${table}; CREATE TABLE ${table} ${table === 'plain' ? TABLES[table] : random.pick(Object.values(TABLES))}`,
    `ALTER TABLE ${table} ADD COLUMN extra DEFAULT ${random.pick(['5', "'x'", 'NULL'])}`,
    `ALTER TABLE ${table} DROP COLUMN extra`,
    'ALTER TABLE heap RENAME TO swap; ALTER TABLE named RENAME TO heap; ALTER TABLE swap RENAME TO named',
    `CREATE INDEX ${table}_n ON ${table} (n, v)`,
    'PRAGMA incremental_vacuum(20)',
    'VACUUM',
  ];
  return random.pick(random.chance(0.85) ? frequent : rare);
}

function write({ connection }: Subject, random: SeededRandom): void {
  // A statement may violate a constraint, and leave its savepoint open.
  if (attempt(connection, statement(random)).code !== undefined) attempt(connection, 'ROLLBACK');
}

/** An altered table shows the same records differently, so only the identity of its rows is compared. */
function check(
  before: DiffVersion,
  after: DiffVersion,
  changed: Set<number>,
  [old, now]: Set<string>[],
  hints: PageHints,
): number {
  const changes = withoutPauses(diffRows(before, after, changed, { hints }));
  const altered = new Set(changedTables(before.schema, after.schema));
  const rows = new Set(old);
  for (const { before: row } of changes)
    assert.ok(row === undefined || rows.delete(rowText(row)), 'a row was invented');
  const tableOf = (row: string): string => row.slice(0, row.indexOf('|'));
  for (const change of changes) {
    if (change.after === undefined) continue;
    assert.ok(now!.has(rowText(change.after)), 'a row was invented');
    assert.notDeepEqual(change.before?.record, change.after.record);
    assert.ok(altered.has(change.after.table.name) || !rows.has(rowText(change.after)), 'a row came twice');
    rows.add(rowText(change.after));
  }
  const missed = [...now!].filter(row => !rows.has(row) && !altered.has(tableOf(row)));
  assert.deepEqual(
    missed.map(row => row.slice(0, 60)),
    [],
  );
  assert.equal(rows.size, now!.size, 'a deleted row was missed');
  return changes.length;
}

function differingPages({ view: a }: DiffVersion, { view: b }: DiffVersion): Set<number> {
  const read = (view: typeof a, page: number): Uint8Array => view.page(page) ?? read(view, page);
  const pages = Array.from({ length: Math.max(a.size, b.size) }, (_, i) => i + 1);
  return new Set(pages.filter(page => page > Math.min(a.size, b.size) || Buffer.compare(read(a, page), read(b, page))));
}

const world = await World.create();

function play(seed: number): number {
  const random = new SeededRandom(seed);
  const isPaged = seed % 2 === 1;
  const subject = new Subject(world, isPaged ? 8 : undefined);
  subject.run(`PRAGMA auto_vacuum = ${[0, 0, 1, 2][(seed >> 1) % 4]}; VACUUM; ${SETUP}`);
  const state = (pages: number[]) => ({ version: subject.hold(() => random.chance(0.1)), rows: subject.rows(), pages });
  const states = [state([])];
  const kept = new PageHints();
  let count = 0;
  for (let step = 0; step < STEPS; step++) {
    do write(subject, random);
    while (random.chance(0.5));
    states.push(state(subject.commit()));
    if (isPaged && random.chance(0.3)) subject.flush();
    const steps = random.chance(0.3) ? states : states.slice(-2);
    const pair = random.chance(0.2) ? [steps.at(-1)!, steps[0]!] : [steps[0]!, steps.at(-1)!];
    const [before, after] = pair.map(({ version }) => version) as unknown as [DiffVersion, DiffVersion];
    const changed = random.chance(0.3) ? differingPages(before, after) : new Set(steps.slice(1).flatMap(s => s.pages));
    const hints = random.chance(0.5) ? kept : new PageHints();
    count += check(
      before,
      after,
      changed,
      pair.map(({ rows }) => rows),
      hints,
    );
    if (states.length > 4) states.shift()!.version.hold.release();
  }
  for (const { version } of states) version.hold.release();
  return count;
}

test('the row diff equals a comparison of all rows', t => {
  let changes = 0;
  for (const seed of seeds(SEEDS)) {
    try {
      changes += play(seed);
    } catch (error) {
      throw new Error(`seed ${seed}`, { cause: error });
    }
  }
  t.diagnostic(`${SEEDS * STEPS} comparisons, ${changes} changes`);
  if (USES_DEFAULT_SEEDS) assert.ok(changes > SEEDS * STEPS * 10);
});

test('diffing malformed pages ends after a bounded number of reads, with a result or an error', () => {
  const random = new SeededRandom(FIRST_SEED);
  const subject = new Subject(world);
  subject.run(SETUP);
  const writeMany = (): void => {
    for (let i = 0; i < 25; i++) write(subject, random);
  };
  writeMany();
  subject.commit();
  const intact = subject.hold();
  writeMany();
  const changed = new Set(subject.commit());
  const { view } = subject.hold();
  let errors = 0;
  for (let round = 0; round < 40 * SEEDS; round++) {
    const damaged = new Map<number, Uint8Array>();
    for (let i = 0; i < 5; i++) {
      const number = 1 + random.below(random.pick([20, view.size]));
      const page = Buffer.from(view.page(number)!);
      // Headers and pointers are at both ends of a page. Small numbers make cycles.
      const offset = random.pick([0, 8, random.below(40), 4092 - random.below(40), random.below(4092)]);
      page.writeUint32BE(random.pick([number, random.below(view.size), random.uint32()]), offset);
      damaged.set(number, page);
    }
    subject.reads = 0;
    const page = (number: number): Uint8Array | undefined => {
      assert.ok(subject.reads++ < 100 * view.size, 'the diff does not end');
      return damaged.get(number) ?? view.page(number);
    };
    try {
      const broken = versionOf({ size: view.size, page });
      const [before, after] = random.chance(0.5) ? [intact, broken] : [broken, intact];
      for (const change of diffRows(before, after, new Set([...changed, ...damaged.keys()]))) {
        rowText((change!.after ?? change!.before)!);
      }
    } catch (error) {
      // The damage can also hit the header's text encoding.
      if (isUtf16(page(1)!)) assert.match((error as Error).message, /encoded in UTF-16/);
      else if (!(error instanceof MalformedPageError)) throw error;
      errors++;
    }
  }
  if (USES_DEFAULT_SEEDS) assert.ok(errors > 10 * SEEDS);
});
