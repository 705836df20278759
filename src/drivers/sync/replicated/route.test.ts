import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RunLocation } from './placement.ts';
import { chooseRoute, type TransactionLocation } from './route.ts';

/** Statement | what it needs | open transaction | option `reads` | steps. `*` stands for every value. */
const TABLE = `
  *     | *            | local  | *      | transaction
  *     | local        | leader | *      |
  *     | any          | leader | *      | leader
  *     | prefer local | leader | *      | leader
  *     | leader       | leader | *      | leader
  *     | leader       | none   | *      | leader
  query | any          | none   | confirmed | replica, leader, autocommit
  query | prefer local | none   | confirmed | replica only, autocommit, leader
  query | local        | none   | confirmed | replica only, autocommit
  query | any          | none   | local  | replica, leader, autocommit
  query | prefer local | none   | local  | replica only, autocommit, leader
  query | local        | none   | local  | replica only, autocommit
  query | any          | none   | leader | leader, autocommit
  query | prefer local | none   | leader | locked replica, autocommit, leader
  query | local        | none   | leader | locked replica, autocommit
  write | any          | none   | *      | leader, autocommit
  write | prefer local | none   | *      | autocommit, leader
  write | local        | none   | *      | autocommit
  drop  | any          | none   | *      | autocommit, leader
  drop  | prefer local | none   | *      | autocommit, leader
  drop  | local        | none   | *      | autocommit`;

const ROWS = TABLE.trim()
  .split('\n')
  .map(line => line.split('|').map(cell => cell.trim()));

test('routes every kind of statement in every state', () => {
  for (const kind of ['query', 'write', 'drop']) {
    for (const location of ['any', 'prefer local', 'local', 'leader'] satisfies RunLocation[]) {
      for (const transaction of ['none', 'local', 'leader'] satisfies TransactionLocation[]) {
        for (const reads of ['confirmed', 'local', 'leader'] as const) {
          const state = [kind, location, transaction, reads];
          const expected = ROWS.filter(row => state.every((value, i) => row[i] === '*' || row[i] === value));
          const { read, steps } = chooseRoute(
            { isQuery: kind === 'query', isDrop: kind === 'drop', location },
            transaction,
            reads,
          );
          assert.deepEqual(
            [(read === undefined ? steps : [read, ...steps]).join(', ')],
            expected.map(row => row[4]),
            state.join(' | '),
          );
        }
      }
    }
  }
});
