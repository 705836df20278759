import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pack } from '../../base/host/index.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import { packPart } from './format/snapshot.ts';
import { Jobs } from './jobs.ts';
import { main, type FromPacker, type ToPacker } from './pack-program.ts';
import { sumOf } from './page-sums.ts';

test('the worker frees the large arguments of a job, whether it succeeds or fails', () => {
  const replies: FromPacker[] = [];
  const receive = main({ post: reply => void replies.push(reply as FromPacker) }, undefined as never);
  const [content, garbage] = [new Uint8Array(100_000), new Uint8Array(100_000)];
  const packed = pack(content, 1);
  receive({ id: 1, name: 'pack', parameters: [content, 1, undefined] } satisfies ToPacker);
  receive({ id: 2, name: 'unpack', parameters: [{ source: 'x', bytes: garbage, keys: [] }] } satisfies ToPacker);
  assert.deepEqual([replies[0]!.result, replies[1]!.error?.code], [packed, 'DAMAGED']);
  assert.deepEqual([content.length, garbage.length], [0, 0]);
});

test('rejects a snapshot part that does not contain the pages listed in the index', () => {
  const page = new Uint8Array(PAGE_SIZE).fill(7);
  const packed = { source: 'x', bytes: packPart(1, page, 1, undefined), keys: [] };
  assert.deepEqual(new Jobs().sumPart(packed, 1, [1]), [sumOf(1, page)]);
  for (const pages of [[], [1, 2]]) assert.throws(() => new Jobs().sumPart(packed, 1, pages), { code: 'DAMAGED' });
});
