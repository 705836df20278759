import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { commandText } from './command-text.ts';

test('quotes only the arguments that need it', () => {
  assert.equal(commandText(['undo', '--to=5', 'a b', 'a!b']), `dqlite-node undo --to=5 "a b" 'a!b'`);
});

test('a shell reads back every argument of a command', { skip: process.platform === 'win32' }, () => {
  const parts = ['', ...Array.from('a1 \'"\\$`*~#\n\x1b\u202eé')];
  const words = parts.flatMap(first => parts.map(second => first + second));
  const command = commandText(words);
  assert.match(command, /^[ -~é]+$/);
  const printed = execFileSync('bash', ['-c', String.raw`printf '%s\0' ${command}`], { encoding: 'utf8' });
  assert.deepEqual(printed.split('\0').slice(1, -1), words);
});
