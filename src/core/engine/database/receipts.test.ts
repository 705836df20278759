import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { LoggedReceipt } from '../../disk-format/index.ts';
import { CommittedReceipts } from './receipts.ts';

const receiptOf = (writer: number, sequence: number): LoggedReceipt => ({
  ...{ writer: BigInt(writer), sequence, tail: 0 },
  response: new Uint8Array(1000),
});

test('memory for commit receipts stays at one receipt per writer, however often it writes', () => {
  const receipts = new CommittedReceipts(5000);
  receipts.add('a', 1, [receiptOf(1, 1)]);
  for (let index = 2; index < 1000; index++) receipts.add('a', index, [receiptOf(2, index)]);
  assert.equal((receipts.find('a', receiptOf(1, 1), 0) as LoggedReceipt).sequence, 1);
  assert.equal(receipts.find('a', receiptOf(2, 1000), 0), 'absent');
  assert.equal(receipts.find('a', receiptOf(2, 998), 0), 'forgotten');
  assert.equal(receipts.find('b', receiptOf(1, 1), 0), 'absent', 'clients of other databases get no response');
});

test('a request whose commit receipt may have been evicted is reported as forgotten, never as absent', () => {
  const receipts = new CommittedReceipts(5000);
  for (let index = 1; index <= 10; index++) receipts.add('a', index, [receiptOf(index, 1)]);
  const found = (writer: number): string | LoggedReceipt => receipts.find('a', receiptOf(writer, 1), writer - 1);
  for (let writer = 1; writer <= 7; writer++) assert.equal(found(writer), 'forgotten');
  for (let writer = 8; writer <= 10; writer++) assert.equal((found(writer) as LoggedReceipt).writer, BigInt(writer));
  assert.equal(found(11), 'absent');
});

test('the outcome of a request is unknown if a snapshot has replaced the log entries that could contain it', () => {
  const receipts = new CommittedReceipts();
  receipts.add('a', 5, [receiptOf(1, 1)]);
  receipts.restored(9);
  assert.equal(receipts.find('a', receiptOf(1, 2), 8), 'forgotten');
  assert.equal(receipts.find('a', receiptOf(1, 2), 9), 'absent');
});
