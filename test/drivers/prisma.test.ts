/** The adapter's errors, savepoints and value formats. test/interop/prisma.test.ts tests it with Prisma's client. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ColumnTypeEnum, type ArgScalarType, type SqlDriverAdapter, type SqlQuery } from '@prisma/driver-adapter-utils';
import { DqliteError } from '../../src/client/index.ts';
import { prismaError } from '../../src/drivers/prisma/errors.ts';
import { PrismaDqlite } from '../../src/drivers/prisma/index.ts';
import { Node } from '../../src/node/index.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const directory = temporaryDirectory({ after });
let node: Node;
let adapter: SqlDriverAdapter;

before(async () => {
  node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory });
  adapter = await new PrismaDqlite(() => node.connect('prisma.db')).connect();
  await adapter.executeScript(`
    CREATE TABLE team (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
    CREATE UNIQUE INDEX "one name" ON team (lower(name));
    CREATE TABLE member (
      team INTEGER REFERENCES team ON DELETE RESTRICT, name TEXT, since DATETIME, rate DECIMAL(4, 2), UNIQUE (team, name));
    CREATE TRIGGER closed BEFORE INSERT ON team WHEN new.name = 'closed' BEGIN SELECT RAISE(ABORT, 'no more teams'); END;
    INSERT INTO team VALUES (1, 'red'); INSERT INTO member (team, name) VALUES (1, 'Ada');`);
});

after(async () => {
  await adapter.dispose();
  await node.close();
});

const query = (sql: string, ...args: [value: unknown, type: ArgScalarType][]): SqlQuery => ({
  sql,
  args: args.map(([value]) => value),
  argTypes: args.map(([, scalarType]) => ({ scalarType, arity: 'scalar' })),
});

const names = async (): Promise<unknown[]> =>
  (await adapter.queryRaw(query('SELECT name FROM team ORDER BY id'))).rows.flat();

test('maps SQLite errors to Prisma error kinds with their details', async () => {
  const kinds: Record<string, object> = {
    "INSERT INTO member (team, name) VALUES (1, 'Ada')": {
      kind: 'UniqueConstraintViolation',
      constraint: { fields: ['team', 'name'] },
      table: 'member',
    },
    "INSERT INTO team (name) VALUES ('RED')": {
      kind: 'UniqueConstraintViolation',
      constraint: { index: 'one name' },
    },
    'INSERT INTO team (name) VALUES (NULL)': { kind: 'NullConstraintViolation', constraint: { fields: ['name'] } },
    'INSERT INTO member (team) VALUES (9)': { kind: 'ForeignKeyConstraintViolation', constraint: { foreignKey: {} } },
    'DELETE FROM team': { kind: 'ForeignKeyConstraintViolation', constraint: { foreignKey: {} } },
    "INSERT INTO team (name) VALUES ('closed')": { kind: 'sqlite', extendedCode: 1811, message: 'no more teams' },
    'SELECT 1 FROM nowhere': { kind: 'TableDoesNotExist', table: 'nowhere' },
    'SELECT colour FROM team': { kind: 'ColumnNotFound', column: 'colour' },
    'INSERT INTO team (colour) VALUES (1)': { kind: 'ColumnNotFound', column: 'colour' },
  };
  for (const [sql, kind] of Object.entries(kinds)) {
    await assert.rejects(adapter.executeRaw(query(sql)), ({ cause }: { cause: Record<string, unknown> }) => {
      const { originalCode, originalMessage, ...rest } = cause;
      assert.deepEqual(rest, kind, sql);
      assert.match(`${String(originalCode)} ${String(originalMessage)}`, /^SQLITE_\w+ ./);
      return true;
    });
  }
  await assert.rejects(adapter.startTransaction('READ COMMITTED'), {
    cause: { kind: 'InvalidIsolationLevel', level: 'READ COMMITTED' },
  });
});

test('the error for a lost connection indicates whether the transaction can be retried', () => {
  const kindOf = (error: unknown, inTransaction: boolean): unknown =>
    (prismaError(error, inTransaction) as { cause: { kind: string } }).cause.kind;
  const unknown = new DqliteError('CONNECTION', 'lost', { committed: 'unknown' });
  const undone = new DqliteError('CONNECTION', 'lost', { committed: false });
  assert.deepEqual([kindOf(unknown, true), kindOf(unknown, false)], ['ConnectionClosed', 'ConnectionClosed']);
  assert.deepEqual([kindOf(undone, true), kindOf(undone, false)], ['TransactionWriteConflict', 'DatabaseNotReachable']);
  assert.equal(kindOf(new DqliteError('NO_LEADER', 'none'), false), 'DatabaseNotReachable');
  const usage = new DqliteError('USAGE', 'wrong');
  assert.equal(prismaError(usage, false), usage);
});

test('the error for a replaced cluster keeps clusterChanged', () => {
  const error = prismaError(new DqliteError('NO_LEADER', 'replaced', { clusterChanged: true }), false);
  assert.equal((error as { cause: DqliteError }).cause.clusterChanged, true);
});

test('the Prisma adapter supports savepoints, and other writes wait for an open transaction', async () => {
  const insert = (name: string): SqlQuery => query('INSERT INTO team (name) VALUES (?)', [name, 'string']);
  const transaction = await adapter.startTransaction();
  const after = adapter.executeRaw(insert('after'));
  await transaction.executeRaw(insert('kept'));
  await transaction.createSavepoint!('first');
  await transaction.executeRaw(insert('undone'));
  await transaction.rollbackToSavepoint!('first');
  await transaction.releaseSavepoint!('first');
  await transaction.executeRaw(insert('also kept'));
  assert.deepEqual(await names(), ['red']);
  await transaction.commit();
  assert.equal(await after, 1);
  assert.deepEqual(await names(), ['red', 'kept', 'also kept', 'after']);

  const dropped = await adapter.startTransaction();
  await dropped.executeRaw(query('DELETE FROM member'));
  await dropped.rollback();
  assert.deepEqual((await adapter.queryRaw(query('SELECT count(*) FROM member'))).rows, [[1]]);
});

test('stores DateTime as a number for tables written by Prisma before version 7', async () => {
  const old = await new PrismaDqlite(() => node.connect('prisma.db'), { timestampFormat: 'unixepoch-ms' }).connect();
  const at = '2026-02-03T04:05:06.789Z';
  await old.executeRaw(query('UPDATE member SET since = ?, rate = ?', [at, 'datetime'], ['1.5', 'decimal']));
  const read = query('SELECT since, rate, typeof(since) AS type FROM member');
  assert.deepEqual((await old.queryRaw(read)).rows, [[at, 1.5, 'integer']]);
  await adapter.executeRaw(query('UPDATE member SET since = ?', [at, 'datetime']));
  assert.deepEqual((await old.queryRaw(read)).rows, [['2026-02-03T04:05:06.789+00:00', 1.5, 'text']]);
  await old.dispose();
});

test('reports a BOOLEAN column as such, and passes 0 and 1 as numbers, which fields of any numeric type accept', async () => {
  await adapter.executeScript('CREATE TABLE flag (value BOOLEAN); INSERT INTO flag VALUES (0), (1), (-1), (NULL)');
  const { columnTypes, rows } = await adapter.queryRaw(query('SELECT value FROM flag'));
  assert.deepEqual([columnTypes, rows.flat()], [[ColumnTypeEnum.Boolean], [0, 1, true, null]]);
});
