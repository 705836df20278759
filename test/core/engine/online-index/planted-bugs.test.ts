/** Each test plants a bug in the builder. The checker must fail the build, and the database must stay whole. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { IndexBuilder } from '../../../../src/core/engine/online-index/builder.ts';
import { EntryCursor } from '../../../../src/core/engine/online-index/check-trees.ts';
import { FreelistEditor } from '../../../../src/core/engine/online-index/freelist.ts';
import { Placement, type PlannedCommit } from '../../../../src/core/engine/online-index/placement.ts';
import { PrivateDatabase, type Pages } from '../../../../src/core/engine/online-index/private-database.ts';
import { PrivateIndex } from '../../../../src/core/engine/online-index/private-index.ts';
import type { ScriptRun } from '../../../../src/core/engine/online-index/script.ts';
import { PageSet, readUint32, writeUint32 } from '../../../../src/core/pages/index.ts';
import { contentOf, StepWorld } from './step-world.ts';

const INDEXES = 'CREATE INDEX part ON t (a COLLATE NOCASE) WHERE live; CREATE UNIQUE INDEX whole ON t (b);';
const TABLE_ROOT = 2;
/** A leaf of the table. */
const LIVE_PAGE = 5;
const RIGHT_CHILD = 8;

function worldWithBuild(t: TestContext): StepWorld {
  const world = new StepWorld();
  t.after(() => world.close());
  world.exec(`CREATE TABLE t (a, b, live); CREATE TABLE other (v);
    WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 3000) INSERT INTO t SELECT printf('k%030d', i), i, 1 FROM n`);
  world.build(INDEXES, "INSERT INTO other VALUES ('record')");
  return world;
}

/** Makes `edit` change each plan for the last commit. */
function editLastCommit(t: TestContext, edit: (writes: PlannedCommit['writes'], run: ScriptRun) => void): void {
  const { planLast } = IndexBuilder.prototype;
  t.mock.method(IndexBuilder.prototype, 'planLast', function (this: IndexBuilder, run: ScriptRun, limit: number) {
    const plan = planLast.call(this, run, limit)!;
    edit(plan.writes, run);
    return plan;
  });
}

function skipCollecting(t: TestContext, skipped: 'old' | 'new'): void {
  const { collect } = PrivateIndex.prototype;
  t.mock.method(PrivateIndex.prototype, 'collect', function (this: PrivateIndex, side: 'old' | 'new') {
    if (side !== skipped) collect.call(this, side);
  });
}

/** Makes the builder's internal SQL differ, from the next build on. */
function editHelperSql(t: TestContext, from: string, to: string): void {
  const { execute } = PrivateDatabase.prototype;
  t.mock.method(PrivateDatabase.prototype, 'execute', function (this: PrivateDatabase, sql: string) {
    execute.call(this, sql.includes('dqlite_build') ? sql.replace(from, to) : sql);
  });
}

/** Makes the builder keep the staged pages that other commits have written since the last step. */
function ignoreWriters(t: TestContext, world: StepWorld): void {
  const { abandon } = Placement.prototype;
  const { changed } = world;
  t.mock.method(Placement.prototype, 'abandon', function (this: Placement, pages: Iterable<number>) {
    abandon.call(
      this,
      [...pages].filter(page => !changed.has(page)),
    );
  });
}

function assertRejected(world: StepWorld, action: 'stage' | 'finish'): void {
  const before = world.privately(contentOf);
  assert.throws(() => world.step(action, true), /its check failed/);
  assert.deepEqual(world.privately(contentOf), before);
  world.exec('INSERT INTO other VALUES (zeroblob(500000))');
  assert.deepEqual(world.integrity(), ['ok']);
}

type Bug = (t: TestContext, world: StepWorld) => void;

const LAST_STEP_BUGS: Readonly<Record<string, Bug>> = {
  'a live page on the freelist': t =>
    editLastCommit(t, writes => {
      const [first, trunk] = [writes.get(1)!, writes.get(readUint32(writes.get(1)!, 32))!];
      writeUint32(trunk, 8 + 4 * readUint32(trunk, 4), LIVE_PAGE);
      writeUint32(trunk, 4, readUint32(trunk, 4) + 1);
      writeUint32(first, 36, readUint32(first, 36) + 1);
    }),
  'an index page that stays on the freelist': t => t.mock.method(FreelistEditor.prototype, 'usePages', () => {}),
  'a child pointer to a table page': t =>
    editLastCommit(t, (writes, { indexes }) => writeUint32(writes.get(indexes[0]!.root)!, RIGHT_CHILD, LIVE_PAGE)),
  'two swapped child pointers': t =>
    editLastCommit(t, (writes, { indexes }) => {
      const root = writes.get(indexes[0]!.root)!;
      const firstCell = 256 * root[12]! + root[13]!;
      const [left, right] = [readUint32(root, firstCell), readUint32(root, RIGHT_CHILD)];
      writeUint32(root, firstCell, right);
      writeUint32(root, RIGHT_CHILD, left);
    }),
  'a child pointer into the other index': t =>
    editLastCommit(t, (writes, { indexes }) => {
      const [one, other] = indexes.map(({ root }) => writes.get(root)!);
      writeUint32(one!, RIGHT_CHILD, readUint32(other!, RIGHT_CHILD));
    }),
  'a cell that overlaps a freeblock': t =>
    editLastCommit(t, (writes, { indexes }) => {
      const root = new DataView(writes.get(indexes[0]!.root)!.buffer);
      const start = root.getUint16(5) - 4;
      // The sizes still add up.
      root.setUint16(5, start - 4);
      root.setUint16(1, start);
      root.setUint32(start, 8);
    }),
  'a table root that stays empty': t =>
    editLastCommit(t, writes => writes.set(TABLE_ROOT, new Uint8Array(4096).fill(13, 0, 1).fill(16, 5, 6))),
  'a missing record': t => editLastCommit(t, writes => writes.delete(TABLE_ROOT + 1)),
  'a lost row': (t, world) => {
    world.exec("INSERT INTO t VALUES ('new', -1, 1)");
    skipCollecting(t, 'new');
  },
  'a missed removal in a partial index': (t, world) => {
    world.exec('UPDATE t SET live = 0 WHERE b = 77');
    const { apply } = PrivateIndex.prototype;
    let calls = 0;
    t.mock.method(PrivateIndex.prototype, 'apply', function (this: PrivateIndex) {
      if (++calls > 1) apply.call(this);
    });
  },
  'a missed change of letter case in a NOCASE index': (t, world) => {
    world.exec('UPDATE t SET a = upper(a) WHERE b = 77');
    t.mock.method(PrivateIndex.prototype, 'apply', () => {});
  },
  'a changed page that is not staged again': (t, world) => {
    world.exec('DELETE FROM t WHERE b = 77');
    t.mock.method(Placement.prototype, 'invalidate', () => {});
  },
  'a staged page that a writer has taken': (t, world) => {
    world.exec('INSERT INTO other VALUES (zeroblob(20000))');
    ignoreWriters(t, world);
  },
  'a staged page that a writer has taken and freed': (t, world) => {
    world.exec('INSERT INTO other VALUES (zeroblob(20000))');
    world.exec('DELETE FROM other');
    ignoreWriters(t, world);
  },
};

/** What happens between staging and the last step, for each way in which the checker compares entries. */
const CHECKS: Readonly<Record<string, (world: StepWorld) => void>> = {
  'the first check': () => {},
  'the first check after all rows have changed': world => world.exec('UPDATE t SET live = 2'),
  'the check after a rehearsal': world => void world.step('finish', false),
};

for (const [check, precede] of Object.entries(CHECKS)) {
  const prepare = (t: TestContext): StepWorld => {
    const world = worldWithBuild(t);
    world.stageAll();
    precede(world);
    return world;
  };

  test(`${check} accepts a build without a bug`, t => {
    const world = prepare(t);
    world.exec('UPDATE t SET live = 0, b = -b WHERE b % 100 = 0; INSERT INTO other VALUES (zeroblob(20000))');
    assert.notEqual(world.step('finish', true).commit, undefined);
    assert.equal(world.privately(contentOf)['part']!.length, 1 + 2970);
    assert.deepEqual(world.integrity(), ['ok']);
  });

  for (const [name, plant] of Object.entries(LAST_STEP_BUGS)) {
    test(`${check} rejects ${name}`, t => {
      const world = prepare(t);
      plant(t, world);
      assertRejected(world, 'finish');
    });
  }
}

for (const [check, precede] of Object.entries(CHECKS)) {
  test(`${check} rejects an entry in the wrong place`, t => {
    editHelperSql(t, 'COLLATE "NOCASE"', 'COLLATE "BINARY"');
    const world = worldWithBuild(t);
    precede(world);
    world.exec("INSERT INTO t VALUES ('Z', -1, 1)");
    assertRejected(world, 'finish');
  });

  test(`${check} rejects a duplicate in a UNIQUE index`, t => {
    editHelperSql(t, 'CREATE UNIQUE', 'CREATE');
    const world = worldWithBuild(t);
    precede(world);
    world.exec("INSERT INTO t VALUES ('new', 77, 1)");
    assert.throws(() => world.step('finish', true), /UNIQUE constraint failed: t\.b/);
  });
}

test('the first check rejects a wrong byte in a staged leaf', t => {
  const world = worldWithBuild(t);
  const { store } = FreelistEditor.prototype;
  let pages = 0;
  t.mock.method(FreelistEditor.prototype, 'store', function (this: FreelistEditor, bytes: Uint8Array) {
    if (++pages === 3) bytes[4095]! ^= 1;
    return store.call(this, bytes);
  });
  world.stageAll();
  assertRejected(world, 'finish');
});

test('the first check rejects an entry that the builder has damaged in its private pages', t => {
  const { lastingSnapshot } = PrivateDatabase.prototype;
  t.mock.method(PrivateDatabase.prototype, 'lastingSnapshot', function (this: PrivateDatabase) {
    const built = lastingSnapshot.call(this);
    const leaf = this.page(this.size);
    leaf[4095]! ^= 1;
    this.write(new Map([[this.size, leaf]]));
    return built;
  });
  assertRejected(worldWithBuild(t), 'finish');
});

const MISSED_CHANGES: Readonly<Record<string, string>> = {
  'an inserted row': "INSERT INTO t VALUES ('new', 0)",
  'a deleted row': 'DELETE FROM t WHERE rowid = 77',
  'a row that has changed in place': 'UPDATE t SET a = upper(a) WHERE rowid = 77',
  'a row that has changed only in an overflow page': "UPDATE t SET a = 'LONG' WHERE rowid = 500",
};

for (const [name, sql] of Object.entries(MISSED_CHANGES)) {
  test(`the first check finds ${name} without the list of changed pages`, t => {
    const world = new StepWorld();
    t.after(() => world.close());
    world.exec(`CREATE TABLE t (pad, a); CREATE TABLE other (v);
      WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1000)
      INSERT INTO t SELECT zeroblob(iif(i = 500, 9000, 20)), 'long' FROM n`);
    world.build('CREATE INDEX i ON t (a)');
    world.exec(sql);
    world.changed = new PageSet();
    assertRejected(world, 'finish');
  });
}

test('the last step rejects a page with the right bytes if another commit has written it', t => {
  const world = worldWithBuild(t);
  const { size } = world.store;
  world.stageAll();
  world.changed.add(size + 10);
  ignoreWriters(t, world);
  assert.throws(() => world.step('finish', true), /which this build has not written/);
});

const STAGING_BUGS: Readonly<Record<string, (writes: PlannedCommit['writes']) => void>> = {
  'a write to a live page': writes => writes.set(LIVE_PAGE, new Uint8Array(4096)),
  'a live page on the freelist': writes => writeUint32(writes.get(readUint32(writes.get(1)!, 32))!, 8, LIVE_PAGE),
  'a changed schema cookie': writes => writeUint32(writes.get(1)!, 40, 99),
  'a wrong number of free pages': writes => writeUint32(writes.get(1)!, 36, 1),
};

for (const [name, edit] of Object.entries(STAGING_BUGS)) {
  test(`a staging step rejects ${name}`, t => {
    const world = worldWithBuild(t);
    const { stage } = Placement.prototype;
    t.mock.method(Placement.prototype, 'stage', function (this: Placement, ...args: Parameters<typeof stage>) {
      const plan = stage.apply(this, args);
      edit(plan.writes);
      return plan;
    });
    assertRejected(world, 'stage');
  });
}

test('a builder that writes to a page that it has read changes no committed version', t => {
  const world = worldWithBuild(t);
  editLastCommit(t, (_writes, { result }) => result.page(LIVE_PAGE).fill(0));
  world.step('finish', true);
  assert.deepEqual(world.integrity(), ['ok']);
});

const SORTS: readonly (readonly [changes: string, sql: string, sorts: number])[] = [
  ['a few changes', 'UPDATE t SET a = -b WHERE b % 20 = 0', 0],
  ['many changes', 'UPDATE t SET a = -b WHERE b % 5 = 0', 2],
  ['a few very large changes', 'UPDATE t SET live = zeroblob(2000000) WHERE b < 10', 2],
];

for (const [changes, sql, sorts] of SORTS) {
  test(`the first check ${sorts === 0 ? 'does not sort' : 'sorts'} the table again after ${changes}`, t => {
    const world = worldWithBuild(t);
    world.exec(sql);
    const sorted = t.mock.method(PrivateDatabase.prototype, 'withShortRuns');
    assert.notEqual(world.step('finish', true).commit, undefined);
    assert.equal(sorted.mock.callCount(), sorts);
    assert.deepEqual(world.integrity(), ['ok']);
  });
}

test('equal leaves of two versions do not hide a difference in their overflow pages', t => {
  const world = worldWithBuild(t);
  world.exec("INSERT INTO other VALUES (printf('%.9000c', 'x')); CREATE INDEX long ON other (v)");
  world.privately(db => {
    const root = Number(db.query("SELECT rootpage FROM sqlite_schema WHERE name = 'long'")[0]![0]);
    const isSameAs = (other: Pages): boolean =>
      new EntryCursor(db, root).alignWith(new EntryCursor(other, root), new Set());
    const page = (number: number): Uint8Array => (number === root ? db.page(number) : db.page(number).fill(0, 10, 11));
    assert.deepEqual([isSameAs(db), isSameAs({ size: db.size, page })], [true, false]);
  });
});

test('the check after a rehearsal reuses its private pages', t => {
  const world = worldWithBuild(t);
  world.exec(
    "WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 10000) INSERT INTO t SELECT printf('m%0500d', i), -i, 1 FROM n",
  );
  world.step('finish', false, { lastPages: 0 });
  world.stageAll();
  world.step('finish', false);
  world.exec('UPDATE t SET live = 2');
  let run!: ScriptRun;
  editLastCommit(t, (_writes, current) => (run = current));
  world.step('finish', false);
  assert.ok(run.db.takeChanged().length < 400);
});

test('the check after a rehearsal reads only a few pages', t => {
  const world = worldWithBuild(t);
  world.exec(
    "WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 40000) INSERT INTO t SELECT printf('m%0100d', i), -i, 1 FROM n",
  );
  world.step('finish', false, { lastPages: 0 });
  world.stageAll();
  const { stagedPages } = world.step('finish', false);
  world.exec('UPDATE t SET a = 1 WHERE rowid = 77');
  const reads = t.mock.method(Object.getPrototypeOf(world.store), 'page');
  assert.notEqual(world.step('finish', true).commit, undefined);
  assert.ok(stagedPages > 1000 && reads.mock.callCount() < 200, `${reads.mock.callCount()} of ${stagedPages} pages`);
});
