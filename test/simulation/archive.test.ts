/**
 * Archives a cluster whose leaders are killed, to a store that rejects requests, loses responses and lists objects late. Every
 * restore point must be restored exactly, and any damage to the archive must be detected.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeChunk, encodeChunk } from '../../src/recovery/archive/format/chunk.ts';
import { parseChunkName } from '../../src/recovery/archive/format/names.ts';
import { Client } from '../../src/client/client.ts';
import type { ArchiveVerification } from '../../src/client/index.ts';
import { pack, unpack } from '../../src/base/host/index.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { simulatedHost, SimulatedObjectStore, randomStreamFor } from '../../src/base/simulation/index.ts';
import { openArchive, openRestoredState, RestoredSource } from '../../src/recovery/index.ts';
import type { PageReader } from '../../src/recovery/archive/index.ts';
import { seeds } from '../support/seeds.ts';
import { ClusterWorld } from './cluster-world.ts';
import { repetitions } from '../support/gate.ts';

const SEEDS = seeds(repetitions(3, { gate: 1 }));
const KILLS = 4;
const ROWS_PER_LIFE = 40;
const LIST_LAG_MS = 3000;
/** Longer than the archiver's maximum backoff after failures. */
const ARCHIVED_MS = 180_000;
/** A leader that got its data as a snapshot may leave a gap. By this time a base snapshot follows it. */
const SETTLED_MS = 30_000;

interface Written {
  readonly world: ClusterWorld;
  readonly objects: SimulatedObjectStore;
  /** The number of rows. */
  readonly rows: number;
}

async function write(seed: number): Promise<Written> {
  const random = randomStreamFor(seed, 'archive');
  const objects = new SimulatedObjectStore(random);
  const world = new ClusterWorld(
    {
      ...{ seed, nodes: 3, snapshotThreshold: 30, snapshotTrailing: random.pick([0, 1000]) },
      ...{ logCacheBytes: 2 ** 20, fileLatencyMs: () => 0.5, latencyMs: () => 0.5, divideBytes: 16_384, objects },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  let rows = 0;
  await world.scheduler.run(
    Promise.race([
      (async () => {
        await world.found();
        // A bootstrap needs a readable archive.
        objects.faults = { failureRate: 0.15, listLagMs: LIST_LAG_MS };
        const db = await Client.connect({ servers: world.addresses, database: 'x.db' }, world.clientHost);
        await db.exec('CREATE TABLE t (n INTEGER PRIMARY KEY, filling)');
        for (let life = 0; life <= KILLS; life++) {
          for (let i = 0; i < ROWS_PER_LIFE; i++) {
            // Some transactions are split into parts.
            const size = random.chance(0.1) ? 30_000 : 10;
            // A write whose response is lost is retried.
            await retried(() => db.exec('INSERT OR REPLACE INTO t VALUES (?, zeroblob(?))', [rows + 1, size]));
            rows++;
            if (random.chance(0.2)) await world.sleep(random.float() * 500);
          }
          if (life === KILLS) break;
          const leader = world.leader();
          leader?.end(random.pick(['kill', 'crash']));
          await world.sleep(random.float() * 2000);
          await leader?.start();
        }
        await db.close();
        objects.faults = { failureRate: 0, listLagMs: 0 };
        const endMs = world.scheduler.nowMs + ARCHIVED_MS;
        while (!(await isArchived(world))) {
          assert.ok(world.scheduler.nowMs < endMs, 'the archive did not get the last entry');
          await world.sleep(1000);
        }
        await world.sleep(SETTLED_MS);
      })(),
      world.violation,
    ]),
  );
  return { world, objects, rows };
}

async function retried(work: () => Promise<unknown>): Promise<void> {
  for (;;) {
    try {
      await work();
      return;
    } catch (error) {
      if (!(error instanceof DqliteError) || error.committed === false) throw error;
    }
  }
}

async function isArchived(world: ClusterWorld): Promise<boolean> {
  const node = world.leader()?.node;
  if (node === undefined) return false;
  const { archive } = await node.status();
  return archive?.entry === node.metrics().appliedIndex;
}

/** Returns the row count of a restored database, and checks its integrity. */
async function rowsOf(pages: PageReader): Promise<number> {
  if (!pages.keys.includes('x.db')) return 0;
  const source = await new RestoredSource(pages, 'x.db').open();
  try {
    assert.deepEqual(await source.withFetchRetry(() => source.queryStrings('PRAGMA integrity_check')), [['ok']]);
    if (source.queryStrings("SELECT name FROM sqlite_schema WHERE name = 't'").length === 0) return 0;
    const [[count, last]] = source.queryStrings('SELECT count(*), coalesce(max(n), 0) FROM t') as [[string, string]];
    assert.equal(count, last, 'no row is missing in between');
    return Number(count);
  } finally {
    source.close();
  }
}

async function restored({ world, objects }: Written, entry?: number): Promise<number> {
  const { scheduler, network } = world;
  const host = simulatedHost({ seed: 1, scheduler, network, machine: 'restorer', objects });
  return host.scheduler.run(
    (async () => {
      const reader = await openArchive({ host, place: { to: 'archive' }, cluster: undefined, secrets: [] });
      const { pages } = await openRestoredState(host, reader, entry, { directory: 'tmp' });
      try {
        return await rowsOf(pages);
      } finally {
        pages.close();
      }
    })(),
  );
}

for (const seed of SEEDS) {
  test(`seed ${seed}: the archive restores correctly to the latest and to random earlier log entries`, async t => {
    const written = await write(seed);
    const { world, objects, rows } = written;
    assert.equal(await restored(written), rows);
    const last = world.leader()!.node!.metrics().appliedIndex;
    const random = randomStreamFor(seed, 'moments');
    const entries = Array.from({ length: 6 }, () => 1 + random.below(last)).toSorted((a, b) => a - b);
    let before = 0;
    for (const entry of entries) {
      const found = await restored(written, entry);
      assert.ok(found >= before && found <= rows, `${found} rows after ${before}`);
      before = found;
    }
    t.diagnostic(`${rows} rows in ${last} entries, ${objects.stored.size} objects`);
  });
}

test('a cluster that has just been bootstrapped is archived within two seconds', async () => {
  const objects = new SimulatedObjectStore(randomStreamFor(1, 'archive'));
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 0, roles: {} },
      ...{ logCacheBytes: 2 ** 20, fileLatencyMs: () => 0.5, latencyMs: () => 0.5, objects },
    },
    () => {},
  );
  await world.scheduler.run(world.found());
  await world.scheduler.runUntil(() => objects.stored.size > 0, 2000, 'the first chunk');
});

test('the archiver detects a wrong page and a flipped bit, rewrites a missing object, and replaces a corrupt base snapshot', async () => {
  const written = await write(4);
  const { world, objects } = written;
  const { scheduler } = world;
  const prover = world.members.find(({ node }) => node?.isLeader === false)!;
  const prove = (): Promise<ArchiveVerification> =>
    scheduler.run(Promise.race([world.cluster.verifyArchive(prover.address), world.violation]));
  // A base snapshot of the last entry would make the last chunk unnecessary.
  const db = await scheduler.run(Client.connect({ servers: world.addresses, database: 'x.db' }, world.clientHost));
  await scheduler.run(
    db
      .exec('INSERT INTO t VALUES (0, 0)')
      .then(() => db.close())
      .then(() => world.sleep(2000)),
  );
  const whole = await prove();
  assert.equal(whole.defect, undefined);
  const last = world.leader()!.node!.metrics().appliedIndex;
  const newest = (): [string, { bytes: Uint8Array; listedAtMs: number }][] =>
    [...objects.stored].filter(([name]) => {
      const chunk = parseChunkName(name.slice(name.lastIndexOf('/') + 1));
      return chunk !== undefined && chunk.last === last;
    });
  const change = (changed: (bytes: Uint8Array) => Uint8Array): void => {
    assert.ok(newest().length > 0);
    for (const [name, object] of newest())
      objects.stored.set(name, { ...object, bytes: changed(object.bytes.slice()) });
  };

  change(bytes => {
    const chunk = decodeChunk(unpack(bytes, 'a chunk', []));
    const command = chunk.entries.findLast(({ type }) => type === 'command')!;
    command.data[command.data.length - 1]! ^= 1;
    return pack(encodeChunk(chunk), 3);
  });
  assert.match((await prove()).defect ?? '', /^page \d+ of x\.db differs$/);

  for (const [name] of newest()) objects.stored.delete(name);
  assert.equal((await prove()).defect, undefined);

  change(bytes => {
    bytes[bytes.length - 1]! ^= 1;
    return bytes;
  });
  assert.match((await prove()).defect ?? '', /is damaged: checksum mismatch/);
  // A base snapshot follows, and everything after it can be restored.
  const endMs = scheduler.nowMs + ARCHIVED_MS;
  while ((await prove()).defect !== undefined) {
    assert.ok(scheduler.nowMs < endMs, 'no base snapshot has followed');
    await scheduler.run(world.sleep(1000));
  }
});
