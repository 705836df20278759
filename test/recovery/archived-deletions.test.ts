/** The search for a deletion in merged objects, whose indexes do not contain the commands. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost } from '../../src/base/host/index.ts';
import { PAGE_SIZE, setHeaderPageCount, writeDeletionMarker, writeEmptyFirstPage } from '../../src/core/pages/index.ts';
import { MergedObjectBuilder } from '../../src/recovery/archive/format/merged-builder.ts';
import { formatMergedName } from '../../src/recovery/archive/format/names.ts';
import { Archive, openArchiveLocation } from '../../src/recovery/archive/index.ts';
import { framesEntry } from '../support/archive/model.ts';
import { SYNTHETIC_CLUSTER } from '../support/archive/synthetic-archive.ts';
import { temporaryDirectory } from '../support/temporary.ts';

test('the search for a deletion stops at the last one, and at missing entries', async t => {
  const host = nodejsHost();
  const objects = await openArchiveLocation(host, { to: temporaryDirectory(t) });
  const [marker, header] = [new Uint8Array(PAGE_SIZE), new Uint8Array(PAGE_SIZE)];
  writeDeletionMarker(marker, 0, 1);
  writeEmptyFirstPage(header, 0);
  setHeaderPageCount(header, 2);
  const write = framesEntry(1, 'shop', [
    [1, header],
    [2, new Uint8Array(PAGE_SIZE)],
  ]);
  const builder = new MergedObjectBuilder(11, 1);
  for (const entry of [
    write,
    framesEntry(1, 'shop', [[1, marker]]),
    write,
    framesEntry(1, 'other', [[1, marker]]),
    write,
  ])
    builder.add(entry, 1000, false);
  const { name, bytes } = builder.finish(undefined);
  await objects.write(`${SYNTHETIC_CLUSTER}/merged/${formatMergedName({ ...name, node: 1n, writtenMs: 1000 })}`, bytes);
  const archive = await Archive.open(objects, SYNTHETIC_CLUSTER, { secrets: [], clock: host.clock });
  assert.equal(await archive.undeletedSince('shop', 10, 15), 12);
  assert.equal(await archive.undeletedSince('shop', 13, 15), 13);
  assert.equal(await archive.undeletedSince('shop', 5, 11), 10, 'earlier entries are missing');
  assert.equal(await archive.undeletedSince('shop', 13, 16), 16, 'the last entry is missing');
});
