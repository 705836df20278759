/**
 * One cycle of the online procedures with 20,000 rows, which is part of the gate.
 *
 * `npm run operations -- --minutes 30 --rows 1000000` repeats the cycles, and continues after a violation. It prints
 * each procedure's errors and slowest read and write, and each node's RSS at 30 s intervals.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from '../../src/client/index.ts';
import { TestNode } from '../support/cluster/node.ts';
import { documentedEffects } from './manual.ts';
import { Operations, PROCEDURES } from './operations.ts';
import { formatResults, tally } from './report.ts';
import { checkTickets, initialKey, insertChild, TICKET_SCHEMA, type Committed } from './tickets.ts';

const ROWS = 20_000;

test("the manual's table lists exactly the tested procedures", () => {
  assert.deepEqual(new Set(documentedEffects().keys()), new Set(PROCEDURES.map(({ listedAs }) => listedAs)));
});

test('the check finds lost, rejected, repeated and partial writes', async t => {
  const node = await TestNode.start();
  const db = await connect({ servers: [node.address], database: 'app' });
  t.after(() => db.close());
  t.after(() => node.close());
  const statementsOf = (key: string): string[] => insertChild({ key, parent: initialKey(0) });
  await db.exec(TICKET_SCHEMA);
  await db.exec([...statementsOf('intact'), ...statementsOf('rejected'), statementsOf('partial')[0]].join(';'));
  await db.exec("INSERT INTO ticket (key, status) VALUES ('twice', 'open'), ('twice', 'open'), ('closed', 'closed')");
  const outcomes: Record<string, Committed> = { intact: true, lost: true, rejected: false, absent: 'unknown' };
  assert.deepEqual(await checkTickets(db, new Map(Object.entries(outcomes))), [
    'acknowledged, but lost: lost',
    'reported as not committed, but stored: rejected',
    'written twice: twice',
    'wrong status: closed',
    'ticket without its comment: partial',
    'wrong number of children: initial 0',
  ]);
});

test('an application keeps its writes, and sees only the documented errors', async t => {
  const operations = await Operations.start(t, ROWS);
  try {
    for (const procedure of PROCEDURES) {
      await t.test(procedure.name, async subtest => {
        const result = await operations.perform(procedure);
        subtest.diagnostic(formatResults([result]));
        assert.deepEqual(tally(result.violations), []);
      });
    }
  } finally {
    await operations.application.stop();
  }
});
