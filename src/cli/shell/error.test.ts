import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hintFor, underlineSpan, errorSpan } from './error.ts';

const noCheck = (): Promise<undefined> => Promise.resolve(undefined);

async function mark(sql: string, message: string, check: (sql: string) => Promise<string | undefined> = noCheck) {
  const place = await errorSpan(sql, message, check);
  return place === undefined ? undefined : underlineSpan(sql, place);
}

test('marks the token that an error message mentions', async () => {
  assert.equal(await mark('SELEC 1', 'near "SELEC": syntax error'), '  SELEC 1\n  ^^^^^');
  assert.equal(
    await mark('SELECT a,\n  "Nix" FROM t', 'no such column: Nix'),
    '  line 2:   "Nix" FROM t\n            ^^^^^',
  );
  assert.equal(
    await mark('SELECT t . nix FROM t', 'no such column: t.nix'),
    '  SELECT t . nix FROM t\n         ^^^^^^^',
  );
  assert.equal(await mark("SELECT '日本', nix", 'no such column: nix'), "  SELECT '日本', nix\n                 ^^^");
  assert.equal(
    await mark('SELECT 1 || || 2', 'near "||": syntax error', sql =>
      Promise.resolve(sql.endsWith('|| ||') ? 'near "||": syntax error' : undefined),
    ),
    '  SELECT 1 || || 2\n              ^^',
  );
  assert.equal(await mark('SELECT (', 'incomplete input'), '  SELECT (\n          ^');
  assert.equal(await mark("SELECT 'nix'", 'UNIQUE constraint failed: t.a'), undefined);
});

test('if a token occurs several times, the one that causes the error is marked', async () => {
  const message = 'near "FROM": syntax error';
  const check = (sql: string): Promise<string> =>
    Promise.resolve(sql.endsWith(', FROM') ? message : 'incomplete input');
  assert.equal(
    await mark('SELECT (SELECT 1 FROM t), FROM t', message, check),
    '  SELECT (SELECT 1 FROM t), FROM t\n                            ^^^^',
  );
});

test('shortens a long line to the text around the error', async () => {
  const text = await mark(`SELECT ${'a, '.repeat(100)}nix, ${'b, '.repeat(100)}c`, 'no such column: nix');
  const [line, caret] = text!.split('\n');
  assert.ok(line!.length < 100, line);
  assert.equal(line!.slice(caret!.indexOf('^')).slice(0, 3), 'nix');
});

test('adds a hint to errors in SQL that was pasted from a web page', () => {
  assert.match(hintFor('no such column: ‘Ada’')!, /straight quotes/);
  assert.match(hintFor('near "“SELECT": syntax error')!, /straight quotes/);
  assert.match(hintFor('near "SELECT\u00a01": syntax error')!, /non-breaking space/);
  assert.equal(hintFor('near "\'a\'": syntax error'), undefined);
});
