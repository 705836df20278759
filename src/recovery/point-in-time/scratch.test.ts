import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createTemporaryDirectory, nodejsHost } from '../../base/host/index.ts';
import { MIB } from '../../base/lib/bytes.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import { PageSpool } from '../archive/read/page-spool.ts';
import { createSpoolOptions } from '../restore/restore.ts';
import { defaultScratch } from './scratch.ts';

// Not even root can create anything inside a regular file.
process.env['TMPDIR'] = process.env['TEMP'] = process.execPath;

test('without a writable TMPDIR, pages stay in memory with one warning, up to a quarter of it', t => {
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  const spool = new PageSpool(createSpoolOptions(nodejsHost(), defaultScratch(320 * MIB)));
  const page = new Uint8Array(PAGE_SIZE);
  while (spool.bytes < 64 * MIB) spool.add(page);
  assert.equal(mock.callCount(), 0);
  while (spool.bytes < 80 * MIB) spool.add(page);
  assert.equal(mock.callCount(), 1);
  assert.throws(() => spool.add(page), { code: 'IO', message: /set TMPDIR to a writable directory/ });
});

test('the error of a temporary directory names TMPDIR', () => {
  assert.throws(() => createTemporaryDirectory('x'), /set TMPDIR to a writable directory/);
});
