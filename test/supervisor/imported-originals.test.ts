import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { fingerprintOf } from '../../src/supervisor/copies/fingerprint.ts';
import { ImportedOriginals, signatureWithWal } from '../../src/supervisor/copies/imported-originals.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { fileWith } from './machine.ts';

test('an original counts as changed if its WAL cannot be read, but not after a touch', async t => {
  const directory = temporaryDirectory(t);
  const file = path.join(directory, 'original');
  fs.writeFileSync(file, fileWith('imported'));
  const originals = new ImportedOriginals(directory);
  originals.add({ file, signature: signatureWithWal(file), fingerprint: await fingerprintOf(file) });
  fs.utimesSync(file, 1, 1);
  assert.deepEqual(await originals.findChanged(), []);
  fs.mkdirSync(`${file}-wal/unreadable`, { recursive: true });
  assert.deepEqual(await originals.findChanged(), [file]);
});
