import assert from 'node:assert/strict';
import { before, test } from 'node:test';
import { WORD_SIZE, ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { VALUE_FLAGS, VALUE_INTEGER, VALUE_TEXT, type SqlStatement } from '../../sqlite/index.ts';
import { column, prepare, run, World, type Value } from '../../sqlite/sqlite.test.helpers.ts';
import { RowsReader, type WireValue } from '../../../protocol/wire/index.ts';
import { RowEncoder } from './row-encoder.ts';

let world: World;
before(async () => {
  world = await World.create();
});

/** SQLite's value flags for a whole REAL that is stored as an integer, and for an unexpanded zeroblob. */
const WHOLE_REAL = 0x20;
const ZEROS = 0x400;

/** Encodes the statement's current row, and decodes it again. */
function encoded(statement: SqlStatement): WireValue[] {
  const encoder = new RowEncoder(statement, 1e6);
  encoder.refreshColumns(false);
  const writer = new ByteWriter();
  const start = encoder.begin(writer);
  encoder.writeRow(writer);
  encoder.end(writer, start, true);
  const reader = new RowsReader(writer.copy().subarray(WORD_SIZE));
  const row = reader.row();
  assert.ok(row !== undefined && reader.row() === undefined, 'one row');
  return row;
}

/** Returns an SQLite value as it appears on the wire, where text ends at its first NUL. */
function asOnWire(value: Value): Value {
  return typeof value === 'string' ? value.split('\0', 1)[0]! : value;
}

function plain({ value }: WireValue): Value {
  if (typeof value === 'bigint') return Number.isSafeInteger(Number(value)) ? Number(value) : value;
  return value instanceof Uint8Array ? Buffer.from(value) : (value as Value);
}

/** Compares every row of a statement with the values that SQLite's API returns. */
function compare(statement: SqlStatement): void {
  let rows = 0;
  while (statement.step() === SQLITE_ROW) {
    const wire = encoded(statement).map(plain);
    const own = wire.map((_, index) => asOnWire(column(statement, index)));
    assert.deepEqual(wire, own);
    rows++;
  }
  assert.ok(rows > 0);
  statement.finalize();
}

function flagsOf(statement: SqlStatement, index: number): { read(): number; write(flags: number): void } {
  const { heap, exports, valueLayout } = statement.connection.sqlite;
  const word = exports.sqlite3_column_value(statement.pointer, index) + valueLayout!.flags;
  return {
    read: () => heap.uint32(word) & VALUE_FLAGS,
    write: flags => void heap.setUint32(word, (heap.uint32(word) & ~VALUE_FLAGS) | flags),
  };
}

test('encodes values of every type and size exactly as SQLite reports them', () => {
  const connection = world.renew().connect();
  const texts = Array.from({ length: 70 }, (_, size) => `'${'abcdefghij'.repeat(7).slice(0, size)}'`);
  const integers = ['0', '-1', '9007199254740993', '-9223372036854775807 - 1', '9223372036854775807', '4294967296'];
  const floats = ['0.0', '-0.0', '1e308 * 10', '-1e308 * 10', '5e-324', '3.0', 'CAST(7 AS REAL)'];
  const blobs = ["x''", "x'00'", 'zeroblob(0)', 'zeroblob(100)', `x'${'0badcafe'.repeat(30)}'`];
  const cut = ['1', '3', '4', '5', '47', '48', '60'].map(
    size => `substr('${'t'.repeat(70)}', 1, ${size}) || char(0) || 'x'`,
  );
  for (const values of [texts, integers, floats, blobs, cut, ['NULL', "''", 'char(0)', "json('[1]')"]]) {
    compare(prepare(connection, `SELECT ${values.join(', ')}`));
    compare(prepare(connection, `SELECT column1 FROM (VALUES (${values.join('), (')}))`));
  }
  run(connection, 'CREATE TABLE t(id INTEGER PRIMARY KEY, a TEXT, r REAL, n NUMERIC, b BLOB)');
  const insert = "INSERT INTO t(a, r, n, b) VALUES (5, 5, '7', zeroblob(9)), ('x', 1e10, 8.5, 'q'), (1, 2, 'y', 3)";
  compare(prepare(connection, `${insert} RETURNING *, r, r + 0, a || ''`));
  compare(prepare(connection, 'SELECT *, rowid, a + 1, typeof(a), r * 1 FROM t ORDER BY r'));
});

test('encodes zeroblobs and values with two internal representations as SQLite reports them', () => {
  const connection = world.renew().connect();
  const { exports } = world.sqlite;
  const zeros = prepare(connection, 'SELECT ?, 1');
  exports.sqlite3_bind_zeroblob(zeros.pointer, 1, 20);
  assert.equal(zeros.step(), SQLITE_ROW);
  assert.equal(flagsOf(zeros, 0).read() & ZEROS, ZEROS, 'SQLite has not written them out');
  assert.deepEqual(encoded(zeros).map(plain), [Buffer.alloc(20), 1]);
  zeros.finalize();

  const real = prepare(connection, 'SELECT 12, 13');
  assert.equal(real.step(), SQLITE_ROW);
  flagsOf(real, 0).write(WHOLE_REAL);
  assert.deepEqual(encoded(real), [
    { type: 2, value: 12 },
    { type: 1, value: 13n },
  ]);
  real.finalize();

  const both = prepare(connection, "SELECT '12', 5");
  assert.equal(both.step(), SQLITE_ROW);
  flagsOf(both, 0).write(VALUE_TEXT | VALUE_INTEGER);
  assert.deepEqual(encoded(both).map(plain), [column(both, 0), 5]);
  both.finalize();
});
