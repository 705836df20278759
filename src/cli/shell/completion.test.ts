import assert from 'node:assert/strict';
import { test } from 'node:test';
import { completeSql } from './completion.ts';

const NAMES = new Map([
  ['guest', ['id', 'name', 'arrived at']],
  ['order', ['id', 'guest_id']],
  ['Visit', ['day']],
]);

/** `|` is the cursor. */
const CASES: Readonly<Record<string, readonly string[]>> = {
  'SELECT * FROM |': ['guest', '"order"', 'Visit'],
  'select * from v|': ['Visit'],
  'SELECT * FROM o|': ['"order"'],
  'SELECT * FROM "o|': ['"order"'],
  'SELECT n| FROM guest': ['name'],
  'SELECT * FROM guest WHE|': ['WHEN', 'WHERE'],
  'SELECT | FROM Visit': ['day', 'guest', '"order"', 'Visit'],
  'SELECT g.| FROM "order" o JOIN guest AS g': ['id', 'name', '"arrived at"'],
  'SELECT "order".g|': ['guest_id'],
  'UPDATE guest SET "a|': ['"arrived at"'],
  'sel|': ['select'],
  "SELECT 'gu|": [],
  'SELECT x.|': [],
};

test('SQL completion suggests only candidates that are valid at the cursor', () => {
  for (const [text, candidates] of Object.entries(CASES)) {
    const [before, after] = text.split('|') as [string, string];
    assert.deepEqual(completeSql(before, after, NAMES)[0], candidates, text);
  }
});
