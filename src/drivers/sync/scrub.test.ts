import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { nodejsHost } from '../../base/host/index.ts';
import { SeededRandom } from '../../base/lib/random.ts';
import { SQLITE_CORRUPT } from '../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import { seeds } from '../../../test/support/seeds.ts';
import { temporaryDirectory } from '../../../test/support/temporary.ts';
import { scrubUnlessDamaged } from '../../recovery/transfer/scrub.ts';
import Database from './index.ts';
import { scrubContent, scrubFile } from './scrub.ts';

const DELETED = '<deleted>';
const TABLES = ['plain', 'indexed', 'clustered'];

/** Returns a database in which rows of all sizes, a table and a view were deleted or overwritten. */
function randomDatabase(seed: number): Buffer {
  const random = new SeededRandom(seed);
  const db = new Database(':memory:');
  db.exec(`PRAGMA secure_delete = OFF; PRAGMA auto_vacuum = ${random.pick(['NONE', 'INCREMENTAL'])};
    CREATE TABLE plain (id INTEGER PRIMARY KEY, v); CREATE TABLE indexed (id, v UNIQUE);
    CREATE TABLE clustered (id, v, PRIMARY KEY (v, id)) WITHOUT ROWID; CREATE TABLE dropped (id, v);
    CREATE VIEW kept AS SELECT '${'long '.repeat(2000)}'; CREATE VIEW gone AS SELECT '${DELETED}'`);
  const valueOf = (word: string, id: number): string => word.repeat(random.pick([1, 2, 20, 150, 450, 1500])) + id;
  for (let id = 0; id < 600; id++) {
    const table = random.pick([...TABLES, 'dropped']);
    const word = table === 'dropped' || random.chance(0.5) ? DELETED : '<kept>';
    db.prepare(`INSERT INTO ${table} VALUES (?, ?)`).run(BigInt(id + 1000 * 2 ** (id % 40)), valueOf(word, id));
    if (random.chance(0.05)) db.exec(`DELETE FROM ${table} WHERE v LIKE '${DELETED}%' AND id % 3 = 0`);
  }
  for (const table of TABLES) {
    db.exec(`UPDATE ${table} SET v = id WHERE v LIKE '${DELETED}%' AND id % 5 = 0`);
    db.exec(`DELETE FROM ${table} WHERE v LIKE '${DELETED}%'`);
  }
  return db.exec('DROP TABLE dropped; DROP VIEW gone').serialize();
}

function contentsOf(content: Buffer): unknown[] {
  const db = new Database(content);
  const queries = ['PRAGMA integrity_check', ...[...TABLES, 'sqlite_schema'].map(table => `SELECT * FROM ${table}`)];
  return queries.map(sql => db.prepare(sql).safeIntegers().all());
}

test('a scrubbed copy has the same rows, passes the integrity check, and holds no deleted row', t => {
  const file = path.join(temporaryDirectory(t), 'copy.db');
  for (const seed of seeds(6)) {
    const original = randomDatabase(seed);
    assert.ok(original.includes(DELETED), `seed ${seed}`);
    const scrubbed = Buffer.from(scrubContent(Buffer.from(original)));
    assert.ok(!scrubbed.includes(DELETED), `seed ${seed}`);
    assert.deepEqual(
      contentsOf(scrubbed),
      [[{ integrity_check: 'ok' }], ...contentsOf(original).slice(1)],
      `seed ${seed}`,
    );
    writeFileSync(file, original);
    scrubFile(file);
    assert.ok(readFileSync(file).equals(scrubbed), `seed ${seed}`);
  }
});

test('rejects a copy whose freelist names a page that is in use or does not exist', () => {
  const original = randomDatabase(1);
  const firstLeaf = (original.readUInt32BE(32) - 1) * PAGE_SIZE + 8;
  for (const page of [1, 3, original.readUInt32BE(32), 0, 1e6]) {
    const damaged = Buffer.from(original);
    damaged.writeUInt32BE(page, firstLeaf);
    assert.throws(
      () => scrubContent(damaged),
      { sqliteCode: SQLITE_CORRUPT, message: /dqlite-node export/ },
      `${page}`,
    );
  }
});

/** Returns the file's content afterwards, and the damage that was found. */
async function scrubbedForExport(t: TestContext, content: Buffer): Promise<[Buffer, string | undefined]> {
  const { files, clock } = nodejsHost();
  const name = path.join(temporaryDirectory(t), 'export.db');
  writeFileSync(name, content);
  const file = await files.open(name, { mode: 'write' });
  const damage = await scrubUnlessDamaged(file, clock).finally(() => file.close());
  return [readFileSync(name), damage];
}

test("an export is scrubbed like a driver's copy, and a damaged one stays unchanged", async t => {
  for (const seed of seeds(6)) {
    const original = randomDatabase(seed);
    assert.deepEqual(
      await scrubbedForExport(t, original),
      [scrubContent(Buffer.from(original)), undefined],
      `seed ${seed}`,
    );
    const trunk = (original.readUInt32BE(32) - 1) * PAGE_SIZE;
    for (const [offset, value, reason] of [
      [trunk + 8, 1, /used twice/],
      [32, 0, /nothing uses it/],
    ] as const) {
      const damaged = Buffer.from(original);
      damaged.writeUInt32BE(value, offset);
      const [content, damage] = await scrubbedForExport(t, damaged);
      assert.match(damage!, reason, `seed ${seed}`);
      assert.ok(content.equals(damaged), `seed ${seed}`);
    }
  }
});
