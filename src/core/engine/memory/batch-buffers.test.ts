import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIB } from '../../../base/lib/bytes.ts';
import { BatchBuffers, type BufferLoan } from './batch-buffers.ts';

const NOT_ON_LOAN = { name: 'AssertionError', message: 'a released buffer is on loan' };

const newBuffers = (): BatchBuffers => new BatchBuffers({ bytes: 0, limitBytes: 256 * MIB });
/** Returns the buffer as it comes back from a runner. */
const transferred = ({ buffer }: BufferLoan): ArrayBuffer => structuredClone(buffer, { transfer: [buffer] });

test('reuses a buffer that came back from a runner', () => {
  const buffers = newBuffers();
  const loan = buffers.take()!;
  const returned = transferred(loan);
  buffers.release(loan, returned);
  assert.equal(buffers.inUse, 0);
  assert.equal(buffers.take()!.buffer, returned);
});

test('rejects a second release, also when the buffer is on loan again', () => {
  const buffers = newBuffers();
  const loan = buffers.take()!;
  const returned = transferred(loan);
  buffers.release(loan, returned);
  assert.throws(() => buffers.release(loan, returned), NOT_ON_LOAN);
  buffers.take();
  assert.throws(() => buffers.release(loan, returned), NOT_ON_LOAN);
  assert.equal(buffers.inUse, 1);
});

test('rejects a second release of a buffer that was lost with its thread', () => {
  const buffers = newBuffers();
  const lost = buffers.take()!;
  buffers.take();
  buffers.release(lost, undefined);
  assert.throws(() => buffers.release(lost, undefined), NOT_ON_LOAN);
  assert.equal(buffers.inUse, 1);
});
