import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteWriter } from '../../../base/lib/bytes.ts';
import { prepare, World } from '../../sqlite/sqlite.test.helpers.ts';
import type { SqlStatement } from '../../sqlite/index.ts';
import { delimiters, JsonRowWriter, type RowStyle } from './json/rows.ts';
import { RowEncoder, type RowWriter } from './row-encoder.ts';
import { UNMEASURED_ROW_BYTES } from './row-size.ts';

const BARE = delimiters('', '');
const [NOTHING] = BARE;
const STYLE: RowStyle = {
  values: { integer: BARE, largeInteger: BARE, float: BARE, text: BARE, blob: BARE, null: NOTHING },
  head: [],
  beforeRow: NOTHING,
  afterRow: NOTHING,
  betweenRows: NOTHING,
  end: '',
};

const ROWS = [
  'zeroblob(100000), zeroblob(100001), 1',
  "1, printf('%.100000c', 'a'), randomblob(100000)",
  "printf('%.100000c', '€'), printf('%.100000c', char(1))",
  "printf('%.100000c', 'a') || char(0) || printf('%.100000c', 'b')",
  "CAST(unhex(printf('%.200000c', 'f')) AS TEXT)",
  Array(10).fill('randomblob(20000)').join(),
];
/** More than the delimiters and padding of any of these rows. */
const OVERHEAD_BYTES = 200;

for (const format of ['wire', 'stored', 'JSON']) {
  const encoderOf = (statement: SqlStatement, maxBytes: number): RowWriter =>
    format === 'JSON' ? new JsonRowWriter(statement, maxBytes, STYLE) : new RowEncoder(statement, maxBytes);

  test(`rejects an oversized row before copying it, and accepts one at the limit (${format} values)`, async () => {
    const connection = (await World.create()).connect();
    for (const row of ROWS) {
      const statement = prepare(connection, `SELECT ${row}`);
      const write = (maxBytes: number, writer = new ByteWriter()): number => {
        statement.reset();
        statement.step();
        const encoder = encoderOf(statement, maxBytes);
        encoder.refreshColumns(format === 'stored', 0);
        encoder.writeRow(writer);
        return writer.offset;
      };
      const size = write(Infinity);
      assert.equal(write(size), size, row);
      assert.throws(() => write(size - 1), /a result row is larger/, row);
      const writer = new ByteWriter();
      assert.throws(() => write(size - OVERHEAD_BYTES, writer), /a result row is larger/, row);
      assert.ok(writer.offset <= UNMEASURED_ROW_BYTES, `copied ${writer.offset} bytes of ${row}`);
    }
  });
}
