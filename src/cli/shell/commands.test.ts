import assert from 'node:assert/strict';
import { test } from 'node:test';
import { splitWords } from './commands.ts';

test('splits shell commands into words, with quoting and C escapes inside double quotes', () => {
  assert.deepEqual(splitWords(String.raw`import --separator "\t" 'my file\t.tsv' "a \"b\" \\ \x41\101\q" it''s\t`), [
    'import',
    '--separator',
    '\t',
    String.raw`my file\t.tsv`,
    String.raw`a "b" \ AAq`,
    String.raw`it''s\t`,
  ]);
});
