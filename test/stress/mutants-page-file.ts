/** The safeguards of the page file, and the tests that must fail without them. */

/** The bug, its file in `src`, the compiled code to replace, and a part of the name of the test that must fail. */
export type Mutant = readonly [what: string, file: string, find: string, replace: string, test: string];

const MODEL = 'agrees with its model';
const SLOTS = 'core/pages/slots';
const STORE = 'core/pages/page-store';
const SNAPSHOTS = 'core/log/snapshot-store';
const UPKEEP = 'core/replica/page-maintenance';

export const PAGE_FILE_MUTANTS: readonly Mutant[] = [
  // Slots
  [
    'a sweep ignores the claims of runners',
    SLOTS,
    'const claims = [...this.#claims];',
    'const claims = [...this.#claims].slice(-1);',
    MODEL,
  ],
  [
    'a sweep frees slots that are written while it runs',
    SLOTS,
    'const claims = [...this.#claims];',
    'const claims = [...this.#claims].slice(0, -1);',
    MODEL,
  ],
  ['two threads can take the same free slot', SLOTS, 'stillClaimed.has(claim.free)', 'false', MODEL],
  [
    'a sweep ignores reservations',
    SLOTS,
    'const reservations = [...this.#reservations];',
    'const reservations = [];',
    MODEL,
  ],
  ['a truncated slot stays free', SLOTS, 'this.#free.takeSlot(slot)', '', MODEL],
  ['a reservation is never closed', SLOTS, 'this.#reservations.delete(reservation);', '', MODEL],
  [
    'a finished page is overwritten in place',
    'core/pages/version-writer',
    'this.#exclusivePages = new PageSet();\n        return',
    'return',
    'stays intact',
  ],
  [
    'a truncated page reappears',
    'core/pages/write-set',
    'Math.min(this.#minSizeSinceSpill, this.size)',
    'this.size',
    MODEL,
  ],
  [
    'a runner never releases its claim on slots',
    'core/engine/session/runner-pages',
    'this.#claim !== undefined',
    'false',
    'after a VACUUM on a runner',
  ],
  ['a reused slot stays in the cache', 'core/pages/page-file', 'this.uncache(slot)', '', 'stale cache line'],
  [
    'read-ahead returns pages of another version',
    'core/pages/read-ahead',
    'version !== this.#version',
    'false',
    'old content of a reused slot',
  ],
  ['read-ahead verifies no checksums', 'core/pages/read-ahead', 'checksumOf(content) === checksum', 'true', MODEL],
  [
    'the page file is closed while a write runner uses it',
    'node/local-node',
    'await this.#parts.engine.writeRunners?.close();',
    '',
    'only after the write runners',
  ],
  // Readers
  ['a hold does not keep evicted images', STORE, 'pins[0].version >= version', 'false', MODEL],
  [
    'a hold does not keep the images of its own version',
    'core/pages/image-chains',
    'nodes.version[head] = Math.min(nodes.version[head], justBefore(version));',
    '',
    MODEL,
  ],
  ['a hold does not retain its base version', STORE, '            retainBase();\n', '', MODEL],
  ['a pin does not retain its base version', STORE, '|| images.hasPinIn(from, end)', '|| end > this.committed', MODEL],
  ['old base versions are never released', STORE, 'images.hasPinIn(from, end)', 'true', MODEL],
  ['an eviction is counted only once', 'core/pages/shared-table', 'Atomics.add(cells, NOTICES_CELL, 1);', '', MODEL],
  ['a spilled commit keeps the shared table', 'core/pages/shared-table', '|| hasSpilled', '', MODEL],
  [
    'a dormant database is not retained',
    'core/engine/database/catalog',
    'this.#pool.file.slots.retain(stored);',
    '',
    MODEL,
  ],
  // Snapshots
  ['a failed removal is not retried', SNAPSHOTS, 'if (isRemoved)', '', 'whose removal has failed'],
  [
    'an unpublished root file is never released',
    SNAPSHOTS,
    'this.#roots?.unpublished.delete(name);',
    '',
    'neither published',
  ],
  ['a root file is written before the sync', SNAPSHOTS, 'await this.pages.sync();', '', MODEL],
  [
    "a root file's slots are released before its removal is durable",
    SNAPSHOTS,
    'if (removed.length > 0)',
    'if (false)',
    'deletion of its root file is durable',
  ],
  ["a removed root file's slots are never released", SNAPSHOTS, 'await this.#releaseRemovedRoots();', '', MODEL],
  [
    'a snapshot is not protected while it is sent',
    SNAPSHOTS,
    'const release = () => this.pages?.release(stored ?? []);\n        this.pages?.retain(stored ?? []);',
    'const release = () => {};',
    MODEL,
  ],
  [
    'a failed sync is retried',
    'core/log/page-storage',
    'this.#lastSync.then(',
    'this.#lastSync.catch(() => {}).then(',
    'no sync succeeds',
  ],
  ['a failed sync does not stop the node', UPKEEP, 'failure !== undefined', 'false', 'a failed sync'],
  ['a conversion does not check the free disk space', SNAPSHOTS, 'free >= needed', 'true', 'without enough disk space'],
  // Damage and limits
  [
    'a read does not verify the checksum',
    'core/pages/page-file',
    'checksumOf(target) !== checksum',
    'false',
    'fails only the statements that need it',
  ],
  ["startup does not check the page file's length", SNAPSHOTS, 'await pages.checkFileEnd(stored);', '', 'is cut short'],
  [
    'damage is not recorded when the node stops',
    UPKEEP,
    'hasFailed && this.damage',
    'false && this.damage',
    'cannot read a table',
  ],
  ['a sweep frees the pages of an unreadable table', SLOTS, 'Math.max(end, count)', '0', 'unreadable table'],
  [
    'a damaged snapshot keeps its converted pages',
    'node/directory/open-directory',
    'restorer?.abandon();',
    '',
    'conversion that fails on corrupt data',
  ],
  [
    'a transaction that cannot spill stays in memory',
    'core/sqlite/size-limits',
    'spillFailure !== undefined',
    'false',
    'of 400 pages on the main',
  ],
  ['disk waits do not move a read to a runner', 'core/sqlite/vfs', 'this.hasWaitedForDisk = true;', '', 'a slow disk'],
  [
    'the watchdog terminates a maintenance statement',
    'core/engine/runners/runner-thread',
    '&& !isExempt',
    '',
    'unresponsive maintenance',
  ],
  ['the page file is truncated while a claim is open', SLOTS, 'if (this.#claims.size > 0)\n', 'if (false)\n', MODEL],
  [
    'a writer does not keep the pages that it links',
    'core/pages/version-writer',
    '        this.#retainSource(source);\n',
    '',
    MODEL,
  ],
  [
    'a snapshot does not keep the base that it has flushed',
    'core/engine/database/database-image',
    'this.#hold.retainBase()',
    'store.baseAt(version)',
    MODEL,
  ],
  [
    'a snapshot is sent without verification',
    'core/log/stored-content',
    'checksumOf(content) !== locations[2 * i + 1]',
    'false',
    'is not sent',
  ],
  [
    'startup ignores that the pages are suspect',
    SNAPSHOTS,
    '|| names.includes(PAGES_SUSPECT_FILE)',
    '',
    'suspect pages',
  ],
  [
    'an installed snapshot keeps dormant databases',
    'core/engine/engine',
    'this.catalog.dropDormant(key)',
    '',
    'installed as a root file',
  ],
  [
    'an idle node takes no snapshots to shrink the file',
    'core/replica/snapshots',
    'this.#forcedSnapshots = KEPT_SNAPSHOTS;',
    '',
    'after a VACUUM on the main',
  ],
  ['startup protects only the newest root', SNAPSHOTS, 'names).complete : []', 'names).complete.slice(-1) : []', MODEL],
];
