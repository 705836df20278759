import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DRIVER_SETTINGS, EMBED_SETTINGS, renameSettings } from './hints.ts';

test('a hint names the settings of an application, and keeps its commands and links', () => {
  const hint =
    'run "dqlite-node restore --secret-file FILE", set --bind (the bind option) and --join (join: [...]), add ' +
    '--plain-text-until (docs/operations/security.md) or --insecure, or use --max-old-space-size';
  assert.equal(
    renameSettings(hint, EMBED_SETTINGS),
    'run "dqlite-node restore --secret-file FILE", set node.bind and DQLITE_JOIN, add ' +
      'node.plainTextUntil (docs/operations/security.md) or node.insecure, or use --max-old-space-size',
  );
  assert.equal(renameSettings('use --bind or --insecure', DRIVER_SETTINGS), 'use the option bind or DQLITE_INSECURE=1');
});

test('the name of an option has no second article after an article or a possessive', () => {
  assert.equal(renameSettings('start it with the --id (id)', DRIVER_SETTINGS), 'start it with the option id');
  assert.equal(renameSettings('pass its --id instead', DRIVER_SETTINGS), 'pass its option id instead');
  assert.equal(renameSettings('give it its own --archive', DRIVER_SETTINGS), 'give it its own option archive');
  assert.equal(renameSettings('pass its --id instead', EMBED_SETTINGS), 'pass its node.id instead');
});
