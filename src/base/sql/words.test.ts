/** The SQL reader, compared with SQLite on generated quoting, comments, letter case and non-ASCII names. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { statementKind } from '../../core/engine/text/sql-text.ts';
import { MemoryConnection } from '../../drivers/sync/memory/connection.ts';
import { encodeUtf8 } from '../lib/bytes.ts';
import { foreignKeysSetting, pragmaOf } from './pragma.ts';
import { foldCase, quoteName, quoteText } from './quote.ts';
import { SavepointStack } from './savepoints.ts';
import { scanSql } from './statements.ts';
import { beginMode, findCounterFunction, splitStatements, statementWords } from './words.ts';

type Part = string | fc.Arbitrary<string>;

function open(t: TestContext): { db: MemoryConnection; runs(sql: string): boolean; value(sql: string): unknown } {
  const db = new MemoryConnection({});
  t.after(() => db.close());
  const runs = (sql: string): boolean => {
    try {
      db.exec(sql);
      return true;
    } catch {
      return false;
    }
  };
  return { db, runs, value: sql => db.rows(db.compile(sql), [], false, 1).rows[0]?.[0] };
}

const gap = fc.constantFrom(' ', ' ', '\n\t', '/**/', " /* ; ' = ON */ ", '-- ; " TO x\n', ' \ufeff');

/** Changes the case of some letters, also outside ASCII, where the result is another name. */
const anyCase = (word: string): fc.Arbitrary<string> =>
  fc
    .array(fc.boolean(), { minLength: word.length, maxLength: word.length })
    .map(isUpper => Array.from(word, (letter, i) => (isUpper[i] ? letter.toUpperCase() : letter)).join(''));

const anyQuotes = (name: string): fc.Arbitrary<string> =>
  anyCase(name).chain(text =>
    fc.constantFrom(
      ...(/^[\w\u0080-\uffff]+$/.test(text) ? [text] : []),
      ...[quoteName(text), quoteText(text), `[${text}]`, `\`${text.replaceAll('`', '``')}\``],
    ),
  );

/** Joins parts with spaces and comments. A string is a keyword. Sometimes an empty statement comes first. */
const spelled = (...parts: Part[]): fc.Arbitrary<string> =>
  fc
    .tuple(
      fc.constantFrom('', '', ';'),
      ...parts.flatMap(part => [gap, typeof part === 'string' ? anyCase(part) : part]),
    )
    .map(pieces => pieces.join(''));

const name = fc
  .constantFrom('a', 'über', 'ſ', 's', 'ı', 'i', '\u212a', 'k', 'a"b', "a'b", 'a;b', 'a`')
  .chain(anyQuotes);

test('foreignKeysSetting parses every spelling of PRAGMA foreign_keys as SQLite does', async t => {
  const { runs, value } = open(t);
  // EXPLAIN PRAGMA temp.name fails until the temporary database exists.
  runs('CREATE TEMP TABLE t (a)');
  const argument = fc.oneof(
    fc.constantFrom('on', 'off', 'yes', 'no', 'true', 'false', 'full', 'ﬀ', '', '1', '1x', '+1').chain(anyQuotes),
    fc.constantFrom('0', '1', '00', '01', '2', '256', '257', '0.5', '1.5', '.1', '1e3', '0x0', '0X1', '0x100'),
    fc.constantFrom('-1', '+1', '- 0', '+ 0', '2147483647', '2147483649', '0x80000001', '-on', '?'),
  );
  const pragma = fc.oneof(
    { weight: 5, arbitrary: anyQuotes('foreign_keys') },
    fc.constantFrom('defer_foreign_keys', 'foreign_\u212aeys', 'foreign_keyſ'),
  );
  const target = fc.oneof(
    pragma,
    fc.tuple(fc.constantFrom('main', 'temp').chain(anyQuotes), gap, pragma).map(([a, b, c]) => `${a}${b}.${c}`),
  );
  const verb = fc.constantFrom('pragma', 'pragma', 'explain pragma', 'explain query plan pragma').chain(anyCase);
  const end = fc.constantFrom('', ';', 'extra');
  const statement = fc.oneof(
    spelled(verb, target, fc.constantFrom('=', '=='), argument, end),
    spelled(verb, target, '(', argument, fc.constantFrom(')', ')', ''), end),
    spelled(verb, target, end),
  );
  await fc.assert(
    fc.property(statement, sql => {
      for (const before of [true, false]) {
        runs(`PRAGMA foreign_keys = ${before}`);
        const isValid = runs(sql);
        assert.equal(foreignKeysSetting(sql) ?? before, value('SELECT * FROM pragma_foreign_keys') === 1);
        if (!/explain/i.test(sql)) assert.equal(pragmaOf(sql) !== undefined, isValid);
      }
    }),
    { numRuns: 1500 },
  );
});

test('two names compare as equal exactly when SQLite resolves them to the same table', async t => {
  const { runs } = open(t);
  await fc.assert(
    fc.property(spelled('create', 'table', name, '(x)'), spelled('drop', 'table', name), (create, drop) => {
      assert.ok(runs(`BEGIN; ${create}`));
      assert.equal(statementWords(create)[2]!.name === statementWords(drop)[2]!.name, runs(drop));
      runs('ROLLBACK');
    }),
    { numRuns: 600 },
  );
});

test("fold() lowercases text like SQLite's lower()", async t => {
  const { value } = open(t);
  const text = fc.string({ unit: fc.constantFrom(...Array.from('aZÜüİıſ\u212aΣ😀_')) });
  await fc.assert(fc.property(text, one => assert.equal(foldCase(one), value(`SELECT lower(${quoteText(one)})`))));
});

test('statements, their kinds and the savepoint stack agree with SQLite', async t => {
  const { db, runs } = open(t);
  const transaction = fc.oneof(
    fc.constant(''),
    anyCase('transaction'),
    name.map(one => `TRANSACTION ${one}`),
  );
  const savepoint = fc.constantFrom('', 'savepoint').chain(anyCase);
  const control = fc.oneof(
    spelled('begin', fc.constantFrom('', 'deferred', 'immediate'), transaction),
    spelled(fc.constantFrom('commit', 'end', 'rollback').chain(anyCase), transaction),
    { weight: 3, arbitrary: spelled('savepoint', name) },
    { weight: 3, arbitrary: spelled('release', savepoint, name) },
    { weight: 2, arbitrary: spelled('rollback', transaction, 'to', savepoint, name) },
  );
  await fc.assert(
    fc.property(fc.array(control, { minLength: 10, maxLength: 30 }), statements => {
      runs('ROLLBACK');
      const stack = new SavepointStack();
      const pieces = [...splitStatements(statements.join(';'))];
      assert.equal(pieces.length, statements.length);
      for (const { text } of pieces) {
        const statement = scanSql(text).statements[0]!;
        assert.equal(statementKind(encodeUtf8(text)), statement.kind, text);
        const isEnd = stack.commitsTransaction(text, statement);
        if (!runs(text)) continue;
        stack.record(text, statement);
        assert.equal(stack.isOpen, db.inTransaction, text);
        if (statement.kind !== 'rollback') assert.equal(isEnd, !db.inTransaction, text);
      }
    }),
    { numRuns: 150 },
  );
});

test('comments, strings and identifiers are not mistaken for keywords or function calls', () => {
  assert.equal(beginMode('BEGIN /* CONCURRENT */ TRANSACTION "immediate"'), '');
  assert.equal(beginMode('begin/**/Concurrent'), 'concurrent');
  assert.equal(findCounterFunction('SELECT "Changes" /**/ ( )'), 'changes');
  assert.equal(findCounterFunction("INSERT INTO changes (a) VALUES ('changes()') -- changes()"), undefined);
  assert.equal(scanSql('INSERT INTO t SELECT 1 returnıng').statements[0]!.returning, false);
});
