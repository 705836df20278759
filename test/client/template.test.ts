/** Values interpolated into templates never become SQL. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../support/fast-check.ts';
import { sql, type Fragment } from '../../src/client/index.ts';
import { buildFragment, type TemplateValue } from '../../src/client/parsing/fragment.ts';
import { ParsedSqlCache } from '../../src/client/parsing/parsed-sql.ts';
import { scanSql } from '../../src/base/sql/statements.ts';
import type { Parameter } from '../../src/client/types.ts';

const value: fc.Arbitrary<Parameter> = fc.oneof(
  fc.string(),
  fc.constantFrom("'; DROP TABLE t; --", '?', '`', '"', ')', '/*', '\\'),
  fc.integer(),
  fc.double({ noNaN: true }),
  fc.constant(null),
  fc.boolean(),
);

/** A template consists of strings around values and nested templates. */
const { template } = fc.letrec<{ template: Fragment }>(tie => ({
  template: fc
    .array(
      fc.tuple(
        fc.constantFrom(' AND a = ', ', ', " || 'text?' || ", ' /* ? */ + ', ' -- ?\n + ', ' "col?" = '),
        fc.oneof({ weight: 3, arbitrary: value }, { weight: 1, arbitrary: tie('template') }),
      ),
      { maxLength: 4 },
    )
    .map(parts =>
      buildFragment(
        ['x', ...parts.slice(1).map(([text]) => text), ' z'],
        parts.map(([, one]) => one),
      ),
    ),
}));

/** All values, from left to right. */
const marks = (text: string): number => scanSql(text).statements[0]?.parameterCount ?? 0;

test('each template value becomes one placeholder and one parameter, in order', async () => {
  await fc.assert(
    fc.property(
      template.filter(({ parameters }) => parameters.length > 0),
      fragment => {
        assert.equal(marks(fragment.sql), fragment.parameters.length);
        const { plan, parameters } = new ParsedSqlCache().ofFragment(fragment);
        assert.equal(plan.statements.length, 1);
        assert.deepEqual(parameters, fragment.parameters);
        // The SQL does not depend on the values.
        const others = buildFragment(['', ''], [fragment]);
        assert.equal(others.sql, fragment.sql);
      },
    ),
  );
});

test('a template value never changes the SQL string', async () => {
  await fc.assert(
    fc.property(value, value, (a, b) => {
      assert.equal(sql`SELECT ${a}, ${b}`.sql, 'SELECT ?, ?');
      assert.deepEqual(sql`SELECT ${a}, ${b}`.parameters, [a, b]);
      assert.equal(sql`${sql.list([a, [b, a]])}`.sql, '?, (?, ?)');
    }),
  );
});

test('sql.identifier quotes any name as a single identifier', async () => {
  await fc.assert(
    fc.property(
      fc
        .oneof(fc.string({ minLength: 1, unit: fc.constantFrom('`', '"', 'a', ' ', '?') }), fc.string({ minLength: 1 }))
        .filter(name => !name.includes('\0')),
      name => {
        const { sql: text, parameters } = sql`SELECT ${sql.identifier(name)} FROM t`;
        assert.deepEqual(parameters, []);
        const { statements } = scanSql(text);
        assert.equal(statements.length, 1);
        assert.equal(statements[0]!.parameterCount, 0);
        // The name is quoted, and quotes inside it are doubled.
        assert.equal(text.slice('SELECT `'.length, -'` FROM t'.length).replaceAll('``', '`'), name);
      },
    ),
  );
  assert.equal(sql.identifier('main', 't').sql, '`main`.`t`');
  assert.throws(() => sql.identifier(''), { code: 'USAGE' });
});

test('a tagged template reuses its cached statement plan unless it contains a fragment', () => {
  const plans = new ParsedSqlCache();
  const bind = (strings: TemplateStringsArray, ...values: TemplateValue[]) => plans.ofTemplate(strings, values);
  const of = (one: TemplateValue) => bind`SELECT ${one}`;
  assert.equal(of(1).plan, of('x').plan);
  assert.equal(of(sql`a`).plan.sql, 'SELECT a');
  assert.equal(of(2).plan.sql, 'SELECT ?');
});
