import assert from 'node:assert/strict';
import { test } from 'node:test';
import sqlite3InitModule from '@sqlite.org/sqlite-wasm';
import { isBareIdentifier } from './keywords.ts';

test("the keyword list matches SQLite's", async () => {
  const { capi } = await sqlite3InitModule();
  const { sqlite3_keyword_check: check } = capi as unknown as {
    sqlite3_keyword_check(name: string, length: number): number;
  };
  for (const word of 'order group index values Temp window materialized transaction item rowid _x main'.split(' ')) {
    assert.equal(isBareIdentifier(word), check(word, word.length) === 0, word);
  }
});

test('names with special characters or a leading digit need quotes', () => {
  for (const name of ['', 'a b', '1a', 'é', 'a$', 'a"b']) assert.ok(!isBareIdentifier(name), name);
});
