import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { automatonBytes, loadRe2 } from '../internals/re2.ts';
import { value, World } from '../sqlite.test.helpers.ts';

/** Matches each row against all patterns, and returns the number of compilations. */
async function compilations(t: TestContext, pattern: string, patterns: number, rows: number): Promise<number> {
  const { mock } = t.mock.method(loadRe2().RE2JS, 'compile');
  const series = `WITH s(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s LIMIT ${patterns * rows})`;
  const sql = `${series} SELECT sum('order 7' REGEXP '^' || (n % ${patterns}) || '${pattern}') FROM s`;
  assert.equal(value((await World.create()).connect(), sql), 0);
  return mock.callCount();
}

test('a query compiles each of 200 patterns once', async t => {
  assert.equal(await compilations(t, String.raw`(?i)orders? \d+`, 200, 10), 200);
});

test('most patterns stay cached if they slightly exceed the memory limit', async t => {
  const count = await compilations(t, 'a{1000}b{900}', 70, 5);
  assert.ok(count > 70 && count < 200, `${count} compilations for 350 matches`);
});

test('the memory of a pattern includes the states that matches add', () => {
  const pattern = loadRe2().RE2JS.compile('1[01]{8}[a-z]');
  pattern.test(Array.from({ length: 512 }, (_, i) => i.toString(2)).join(''));
  assert.ok(automatonBytes(pattern) > 50_000);
});
