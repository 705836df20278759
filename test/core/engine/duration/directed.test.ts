/** Combinations that few seeds reach, and that a change to the generator could therefore lose. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findDifference, formatDifference } from './compare.ts';
import {
  BULK_LOAD,
  DEMOTE_NEXT_JOBS,
  FIRST_WRITE,
  LARGE_RESULT,
  REANALYZE,
  SWAP_SELECTIVITY,
  WORK,
} from './features.ts';
import { control, read, write, type Delay, type Request, type Statement } from './program.ts';
import { Run } from './run.ts';

function requestFor(statement: Statement): Request {
  return { statements: [statement], mode: statement.kind === 'write' ? 'exec' : 'query' };
}

function slow(statement: Statement, strength: Delay['strength'] = 'long'): Statement {
  return { ...statement, delay: { strength, afterRows: statement.rowsAboveMib ?? 0, afterTicks: 0, isSudden: false } };
}

const BEGIN = control('BEGIN');
const READ = read(`SELECT count(*), ${WORK} FROM log`);
const WRITE = write(`INSERT INTO log (entry) VALUES (${WORK})`);
/** Makes an optimistic transaction take the lock. It returns no rows, so that a script can contain it. */
const LOCKING_READ = read(`SELECT name FROM pragma_table_info('log') WHERE ${WORK} < 0`);
const CREATE_TEMPORARY = { ...write('CREATE TEMP TABLE scratch (x)'), creates: 'scratch' };
const ENDING = [control('COMMIT'), read('SELECT * FROM log'), control('PRAGMA auto_vacuum')];

const afterRolledBackOptimize = (query: string): Statement[] => [
  write('ANALYZE job'),
  SWAP_SELECTIVITY,
  write("UPDATE sqlite_stat1 SET stat = '1' || substr(stat, 4)"),
  control('BEGIN IMMEDIATE'),
  write(`INSERT INTO log (entry) SELECT ${query}`),
  control('ROLLBACK'),
  control('BEGIN IMMEDIATE'),
  DEMOTE_NEXT_JOBS,
  slow(WRITE, 'moderate'),
];

const CASES: Record<string, (Statement | Request)[]> = {
  'VACUUM after PRAGMA auto_vacuum': [write('PRAGMA auto_vacuum = FULL'), slow(write('VACUUM'))],
  'a read after PRAGMA foreign_keys': [control('PRAGMA foreign_keys = ON'), slow(READ)],
  'a read after its first MiB of rows': [BEGIN, FIRST_WRITE, slow(LARGE_RESULT)],
  'a canceled read after a write': [BEGIN, FIRST_WRITE, { ...requestFor(slow(READ)), interruptAfterMs: 0 }],
  'a read that is canceled while its optimistic transaction is replayed': [
    control('BEGIN CONCURRENT'),
    WRITE,
    { ...requestFor(slow(LOCKING_READ)), interruptAfterMs: 0 },
  ],
  'a write after a bulk load': [BEGIN, ...BULK_LOAD, slow(WRITE)],
  'a write before a bulk load and a temporary table': [BEGIN, slow(WRITE, 'moderate'), ...BULK_LOAD, CREATE_TEMPORARY],
  'a move back on a busy machine': [
    BEGIN,
    slow(WRITE, 'moderate'),
    { ...requestFor(CREATE_TEMPORARY), starvesReplay: true },
  ],
  'a rollback in a script that begins an optimistic transaction': [
    {
      mode: 'script',
      statements: [control('BEGIN CONCURRENT'), slow(write(`UPDATE OR ROLLBACK item SET id = 1 WHERE ${WORK}`))],
    },
  ],
  'a write after an ANALYZE and its rollback in an optimistic transaction': [
    write('ANALYZE job'),
    control('BEGIN CONCURRENT'),
    control('SAVEPOINT trial'),
    ...REANALYZE,
    control('ROLLBACK TO trial'),
    control('COMMIT'),
    control('BEGIN IMMEDIATE'),
    DEMOTE_NEXT_JOBS,
    slow(WRITE, 'moderate'),
  ],
  'a write after the rollback of an INSERT that reads pragma_optimize': afterRolledBackOptimize(
    '* FROM pragma_optimize(0x10002)',
  ),
  'a write after the rollback of an INSERT that joins pragma_optimize without naming its column':
    afterRolledBackOptimize('1 FROM pragma_optimize(0x10002) NATURAL LEFT JOIN (SELECT 1 AS optimize)'),
  'a read after a write that query_only has rejected': [
    control('PRAGMA query_only = ON'),
    control('BEGIN CONCURRENT'),
    WRITE,
    slow(READ),
  ],
  'a write after a failed DETACH': [BEGIN, control('DETACH side'), slow(WRITE)],
  'a write after a temporary table was only prepared': [
    { mode: 'prepare', statements: [write(CREATE_TEMPORARY.sql)] },
    slow(WRITE),
  ],
  'a full-text insert': [slow(write(`INSERT INTO document SELECT value FROM item WHERE ${WORK}`))],
};

for (const [name, steps] of Object.entries(CASES)) {
  test(`slowness does not change the outcome of ${name}`, async () => {
    const difference = await findDifference(
      [...steps, ...ENDING].map(step => ('sql' in step ? requestFor(step) : step)),
    );
    if (difference !== undefined) assert.fail(formatDifference(difference));
  });
}

test('an INTERRUPT during a replay does not leave the transaction of a script open', async t => {
  const run = await Run.open();
  t.after(() => run.close());
  const statements = [control('BEGIN CONCURRENT'), WRITE, slow(LOCKING_READ), control('COMMIT')];
  assert.equal(run.send({ mode: 'script', statements, interruptAfterMs: 0 }).status, 'idle');
});
