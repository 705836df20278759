/** The peak memory of a busy node with the smallest page cache, and its memory after a restart. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { fill, keepBusy } from '../../support/memory/load.ts';
import { busyLimit, startLimit, MeasuredNode } from '../../support/memory/measured-node.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const MIB = 1024 * 1024;
const DATABASES = 4;
const FILLED_BYTES = 100 * MIB;
const LOAD_MS = 1000;

// V8 sizes its heap from the machine's memory. The nodes get a heap for 512 MiB, which is their budget.
process.env['NODE_OPTIONS'] = '--max-old-space-size=256 --max-semi-space-size=1';

const isLinux = process.platform === 'linux';

for (const kind of ['serve', 'embedded'] as const) {
  test(`${kind}: memory stays bounded during inserts, under load and after a restart`, { skip: !isLinux }, async t => {
    const node = await MeasuredNode.start(kind, path.join(temporaryDirectory(t), 'data'));
    t.after(() => node.stop());
    const data = await fill(node.address, DATABASES, FILLED_BYTES);
    const atMost = (bytes: number, limit: number): void => assert.ok(bytes <= limit, `${bytes} bytes for ${data}`);
    atMost(node.takePeakBytes(), busyLimit(data));
    await keepBusy(node.address, DATABASES, LOAD_MS);
    atMost(node.takePeakBytes(), busyLimit(data));
    t.diagnostic(`${Math.round(node.residentBytes / MIB)} MiB resident after the load`);
    await node.restart();
    atMost(node.residentBytes, startLimit(data));
    await node.stop();
  });
}
