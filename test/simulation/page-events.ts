/**
 * Counts what nodes do with their page files, so that tests can require that it happens: cold reads by kind of reader,
 * spills, flushes, root files, sweeps, truncations and dormant databases.
 */

import type { TestContext } from 'node:test';
import { DatabaseCatalog } from '../../src/core/engine/database/catalog.ts';
import { Flusher } from '../../src/core/engine/database/flusher.ts';
import { PageStorage } from '../../src/core/log/page-storage.ts';
import { PageFileSink } from '../../src/core/log/page-file-sink.ts';
import { SnapshotRoots } from '../../src/core/log/snapshot-roots.ts';
import { Log } from '../../src/core/log/index.ts';
import { Flush, PageStore, PinnedPages, SharedPages, WriteSet } from '../../src/core/pages/index.ts';
import { FreeSlots } from '../../src/core/pages/free-slots.ts';
import { ReadAhead } from '../../src/core/pages/read-ahead.ts';
import { SlotAllocator } from '../../src/core/pages/slots.ts';
import { Defragmenter } from '../../src/core/replica/defragmenter.ts';

type Count = (what: string) => void;
type Method = (...values: never[]) => unknown;

/** Calls `seen` after each call of a method that does not throw. Returns a function that restores the method. */
export function watch<Name extends string, Target extends Record<Name, Method>>(
  { prototype }: { readonly prototype: Target },
  name: Name,
  seen: (result: ReturnType<Target[Name]>, target: Target, values: readonly unknown[]) => unknown,
): () => void {
  const method = prototype[name];
  prototype[name] = function (this: Target, ...values: never[]) {
    const result = method.apply(this, values) as ReturnType<Target[Name]>;
    seen(result, this, values);
    return result;
  } as Target[Name];
  return () => (prototype[name] = method);
}

export function countReadAhead(count: Count): () => void {
  return watch(ReadAhead, 'read', content => content && count('pages read ahead'));
}

export function countHomeSlots(count: Count): () => void {
  return watch(FreeSlots, 'takeInHomes', slot => slot !== undefined && count('slots taken in homes'));
}

/** Makes every page table count as fragmented during a test, because simulated databases are too small for that. */
export function forceDefragmentation(t: TestContext): void {
  t.mock.method(Defragmenter.prototype, 'isWorthMoving', () => true);
  t.after(
    watch(PageStorage, 'sweep', (swept, { file }) =>
      swept.then(
        () => (file.slots.isFragmented = true),
        () => {},
      ),
    ),
  );
}

/** Counts the events of all nodes in this thread, until the returned function is called. */
export function countPageEvents(count: Count): () => void {
  const after = <Result>(work: Promise<Result>, seen: (result: Result) => unknown): unknown =>
    work.then(seen, () => {});
  const restores = [
    watch(PageStore, 'read', (isCold, { pool }) => {
      if (isCold) count(pool.file!.avoidsCacheEviction ? 'cold reads of write runners' : 'cold reads');
    }),
    watch(PinnedPages, 'read', isCold => isCold && count('cold reads of read runners')),
    watch(SharedPages, 'read', isCold => isCold && count('cold reads of local readers')),
    countReadAhead(count),
    countHomeSlots(count),
    watch(Flush, 'finish', () => count('flushes')),
    watch(PageStore, 'seal', ({ hasSpilled }) => hasSpilled && count('spilled transactions')),
    watch(PageStore, 'exportBatch', batch => 'stored' in batch && count('spilled transactions of runners')),
    watch(WriteSet, 'link', isLinked => isLinked && count('spilled pages kept by a deposed leader')),
    watch(SnapshotRoots, 'add', () => count('root files')),
    watch(Log, 'openSnapshot', (_, log) => {
      if (log.storedDatabases === undefined) return;
      count(new Error().stack!.includes('snapshot-writer') ? 'root files archived' : 'root files sent');
    }),
    watch(PageFileSink, 'endDatabase', () => count('databases received into the page file')),
    watch(PageStorage, 'sweep', swept => after(swept, () => count('sweeps'))),
    watch(PageStorage, 'trim', isTrimmed => isTrimmed && count('page file truncations')),
    watch(Flusher, 'relocate', moved => after(moved, pages => pages > 0 && count('relocations'))),
    watch(SlotAllocator, 'take', (_, { isShrinking }, [, placement]) => {
      if (placement === 'defragment' && !isShrinking) count('defragmented pages');
    }),
    watch(DatabaseCatalog, 'makeDormant', isDormant => isDormant && count('dormant databases')),
  ];
  return () => restores.forEach(restore => restore());
}
