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
