import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pack, Rpc } from '../../base/host/index.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import { packPart } from './format/snapshot.ts';
import { PackerJobs } from './jobs.ts';
import { main } from './pack-program.ts';
import { pageChecksum } from './page-sums.ts';

test('the worker frees the large arguments of a job, whether it succeeds or fails', async () => {
  const rpc: Rpc<PackerJobs> = new Rpc({
    post: main({ post: reply => queueMicrotask(() => rpc.receive(reply)) }, undefined as never),
  });
  const [content, garbage] = [new Uint8Array(100_000), new Uint8Array(100_000)];
  const packed = pack(content, 1);
  assert.deepEqual(await rpc.call('pack', content, 1, undefined), packed);
  await assert.rejects(rpc.call('unpack', { source: 'x', bytes: garbage, keys: [] }), { code: 'DAMAGED' });
  assert.deepEqual([content.length, garbage.length], [0, 0]);
});

test('rejects a snapshot part that does not contain the pages listed in the index', () => {
  const page = new Uint8Array(PAGE_SIZE).fill(7);
  const packed = { source: 'x', bytes: packPart(1, page, 1, undefined), keys: [] };
  assert.deepEqual(new PackerJobs().sumPart(packed, 1, [1]), [pageChecksum(1, page)]);
  for (const pages of [[], [1, 2]])
    assert.throws(() => new PackerJobs().sumPart(packed, 1, pages), { code: 'DAMAGED' });
});
