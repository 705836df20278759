import assert from 'node:assert/strict';
import { test } from 'node:test';
import { silentLogger } from '../../../base/host/index.ts';
import { PAGE_SIZE, PagePool, PageStore } from '../../pages/index.ts';
import type { MaintenanceEngine } from './interfaces.ts';
import { EngineMaintenance } from './maintenance.ts';

const PAGES = 3000;

/** Makes a new version in which every page has changed. */
function rewrite(store: PageStore): void {
  const set = store.begin();
  for (let page = 1; page <= PAGES; page++) set.write(page, new Uint8Array(PAGE_SIZE));
  const header = set.firstPage!;
  new DataView(header.buffer, header.byteOffset).setUint32(28, PAGES);
  store.apply(set);
}

/** Returns the maintenance, and the turns of the event loop that it asks for. */
function start(): { maintenance: EngineMaintenance; turns: (() => void)[] } {
  const turns: (() => void)[] = [];
  const clock = { defer: (run: () => void) => void turns.push(run) };
  return { maintenance: new EngineMaintenance({ clock } as unknown as MaintenanceEngine, silentLogger), turns };
}

test('busy databases take turns freeing their replaced pages', () => {
  const { maintenance, turns } = start();
  const slabs = new PagePool();
  const stores = [1, 2, 3].map(() => new PageStore(slabs));
  for (let round = 0; round < 12; round++) {
    for (const store of stores) {
      rewrite(store);
      maintenance.recycle(store);
    }
    assert.ok(turns.length <= 1, 'one slice in each turn of the event loop');
    for (let turn = 0; turn < stores.length; turn++) turns.shift()?.();
    for (const store of stores) assert.ok(store.retainedImages <= PAGES, `${store.retainedImages} images are kept`);
  }
});

test('a database written several times in one event loop iteration gets only one maintenance turn', () => {
  const { maintenance, turns } = start();
  const store = new PageStore(new PagePool());
  for (let write = 0; write < 3; write++) {
    rewrite(store);
    maintenance.recycle(store);
  }
  assert.equal(turns.length, 1);
  while (turns.length > 0) turns.shift()!();
  assert.equal(store.hasImagesToRecycle, false);
});
