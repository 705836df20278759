import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { framesEntry, headerPage, Model, Workload } from '../../../../test/support/archive/model.ts';
import { FIRST_SEED } from '../../../../test/support/seeds.ts';
import { nodejsHost, pack, unpack } from '../../../base/host/index.ts';
import { DecodeError } from '../../../base/lib/bytes.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import { SeededRandom } from '../../../base/lib/random.ts';
import { SnapshotContentReader } from '../../../core/disk-format/index.ts';
import type { RaftEntry } from '../../../core/raft/index.ts';
import { replay } from '../../index.ts';
import { PackerJobs } from '../jobs.ts';
import { encodeChunk, tryDecodeFrames } from './chunk.ts';
import { MergedObjectBuilder } from './merged-builder.ts';
import { MergedContent } from './merged-content.ts';
import type { ChunkName, MergedObjectName } from './names.ts';
import { decodeBlock } from './page-block.ts';

const KEY = new Uint8Array(32).fill(7);

function merged(
  entries: readonly RaftEntry[],
  first = 1,
  key?: Uint8Array,
): { name: MergedObjectName; bytes: Uint8Array } {
  const builder = new MergedObjectBuilder(first, 0);
  for (const [i, entry] of entries.entries()) builder.add(entry, 1000 + (i >> 1), false);
  const { name, bytes } = builder.finish(key);
  return { name: { ...name, node: 1n, writtenMs: 0 }, bytes };
}

function contentOf({ name, bytes }: ReturnType<typeof merged>): MergedContent {
  return MergedContent.decode(name, bytes, packed => unpack(packed, 'merged', [KEY]));
}

function randomLog(random: SeededRandom, length: number): RaftEntry[] {
  const workload = new Workload(random, 0.4);
  let term = 1;
  return Array.from({ length }, () => workload.next(random.chance(0.05) ? ++term : term));
}

/** Returns the databases that result from applying the entries to an engine. */
async function applied(entries: readonly RaftEntry[]): Promise<Model> {
  const engine = await replay(nodejsHost(), {
    ...{ snapshot: undefined, lastIndex: entries.length, bytesAfter: () => 0 },
    readSnapshot: async () => {},
    readEntries: async () => [...entries],
  });
  const model = new Model();
  const [content, reader] = [engine.snapshot(), new SnapshotContentReader(model)];
  for (const piece of content.pieces()) reader.push(piece);
  content.release();
  engine.close();
  return model;
}

test('a merged archive object preserves every byte of every log entry', () => {
  const random = new SeededRandom(FIRST_SEED);
  const page = new Uint8Array(4096).fill(3);
  const twice = framesEntry(9, 'twice', [
    [2, page],
    [1, headerPage(2)],
    [2, page.with(7, 0)],
  ]);
  // C dqlite leaves garbage in unused fields.
  const garbage = { ...twice, data: new Uint8Array([...twice.data.with(3, 0xaa), 1, 2, 3, 4, 5, 6, 7, 8]) };
  const unknown: RaftEntry = { term: 1, type: 'command', data: Uint8Array.of(9, 9, 9) };
  const change: RaftEntry = { term: 1, type: 'change', data: twice.data };
  const entries = [...randomLog(random, 300), twice, garbage, unknown, change, twice];
  const content = contentOf(merged(entries, 41, KEY));
  content.verify();
  const plain = (all: Iterable<RaftEntry>): unknown[] =>
    [...all].map(entry => ({ ...entry, data: Buffer.from(entry.data) }));
  assert.deepEqual(plain(content.entries(41, 40 + entries.length)), plain(entries));
  assert.deepEqual(plain(content.entries(141, 150)), plain(entries.slice(100, 110)));
});

test('applying combined log entries yields the same databases as applying the original entries', async t => {
  const seed = FIRST_SEED;
  t.diagnostic(`seed ${seed}`);
  const random = new SeededRandom(seed);
  for (let round = 0; round < 15; round++) {
    const entries = randomLog(random, 200);
    const [start, first, last] = [0, 0, 0].map(() => 1 + random.below(200)).toSorted((a, b) => a - b) as [
      number,
      number,
      number,
    ];
    const combined = [...contentOf(merged(entries.slice(start - 1), start)).combined(first, last)];
    const expected = await applied(entries.slice(0, last));
    assert.equal((await applied([...entries.slice(0, first - 1), ...combined])).digest(), expected.digest());
    // Other tests trust the model.
    const model = new Model();
    for (const entry of entries.slice(0, last)) model.apply(entry);
    assert.equal(model.digest(), expected.digest());
  }
});

test('a merged object stores small changes in a few bytes each, and combines them into one command per database', () => {
  const workload = new Workload(new SeededRandom(1), 0);
  const entries = Array.from({ length: 5000 }, () => workload.next(1));
  const object = merged(entries);
  assert.ok(object.bytes.length < 20 * entries.length, `${object.bytes.length} bytes`);
  assert.equal([...contentOf(object).combined(100, 5000)].length, 3);
});

test('a merged object is full when it reaches its limit of distinct pages', () => {
  const builder = new MergedObjectBuilder(1, 0);
  const page = headerPage(1);
  while (!builder.isFull) builder.add(framesEntry(1, 'a', [[builder.lastIndex + 1, page]]), 0, false);
  assert.equal(builder.lastIndex, 8192);
});

test('merging a bulk load stops before the size limit, and yields an object that is more than half full', () => {
  const pages = Array.from({ length: 1000 }, (_, i): [number, Uint8Array] => [i + 2, randomBytes(4096)]);
  const jobs = new PackerJobs();
  const merge = (first: number): number => {
    const entries = [framesEntry(1, `db${first}`, pages)];
    const bytes = pack(encodeChunk({ first, previousTerm: 1, times: [{ index: first, ms: 1 }], entries }), 1, KEY);
    const object = { kind: 'chunk', first, last: first, isLate: false } as ChunkName;
    return jobs.merge({ source: 'chunk', bytes, keys: [KEY] }, { object, first, last: first });
  };
  assert.deepEqual([1, 2, 3, 4, 5].map(merge), [1, 2, 3, 4, 4]);
  const { name, bytes } = jobs.finishMerge(KEY)!;
  assert.ok(name.load > 50, `load ${name.load}`);
  contentOf({ name: { ...name, node: 1n, writtenMs: 0 }, bytes }).verify();
});

test('merging a bulk load keeps only one copy of each page in memory', () => {
  const pages = Array.from({ length: 4000 }, (_, i): [number, Uint8Array] => [i + 2, randomBytes(4096)]);
  const entry = framesEntry(1, 'a', pages);
  const builder = new MergedObjectBuilder(1, 0);
  const before = process.memoryUsage().arrayBuffers;
  builder.add(entry, 0, false);
  const grown = process.memoryUsage().arrayBuffers - before;
  assert.ok(grown < 1.25 * entry.data.length, `${grown} bytes for ${entry.data.length}`);
  const { name, bytes } = builder.finish(undefined);
  const [decoded] = contentOf({ name: { ...name, node: 1n, writtenMs: 0 }, bytes }).entries(1, 1);
  assert.equal(Buffer.compare(decoded!.data, entry.data), 0);
});

test('detects corruption anywhere in a merged object, even if the checksums are valid', () => {
  const { name, bytes } = merged(randomLog(new SeededRandom(1), 20));
  const verify = (changed: Uint8Array, object = name): unknown =>
    new PackerJobs().verify({ source: 'x', bytes: changed, keys: [] }, object);
  verify(bytes);
  // Seven bytes in the header of each packed block are unused.
  const unused = new Set(
    [
      ...Buffer.from(bytes)
        .toString('latin1')
        .matchAll(/dqpack1\n/g),
    ].flatMap(({ index }) => [9, 10, 11, 12, 13, 14, 15].map(i => index + i)),
  );
  for (let i = 0; i < bytes.length; i++) {
    if (!unused.has(i)) assert.throws(() => verify(bytes.with(i, bytes[i]! ^ 1)), DqliteError);
  }
  assert.throws(() => verify(bytes.subarray(0, -1)), /x is damaged/);
  assert.throws(() => verify(bytes, { ...name, first: 2 }), /which does not match its name/);
  const withWrongPage = (packed: Uint8Array): Uint8Array => {
    const content = unpack(packed, 'x', []);
    const isLastBlock = packed.byteOffset + packed.length === bytes.length;
    return isLastBlock ? content.with(content.length - 2, content.at(-2)! ^ 1) : content;
  };
  assert.throws(() => MergedContent.decode(name, bytes, withWrongPage).verify(), DecodeError);
});

test('the entries of one database can be decoded without decoding those of other databases', t => {
  const seed = FIRST_SEED;
  t.diagnostic(`seed ${seed}`);
  const entries = randomLog(new SeededRandom(seed), 200);
  const object = merged(entries);
  const { index, commits } = contentOf(object);
  let end = object.name.indexSize + index.commitTableSize;
  const all = index.blockSizes.map(size => decodeBlock(unpack(object.bytes.subarray(end, (end += size)), 'block', [])));
  for (const [only, { name }] of index.databases.entries()) {
    const own = (some: Iterable<RaftEntry>): (Buffer | undefined)[] =>
      [...some].map(entry =>
        String(tryDecodeFrames(entry)?.name) === String(name) ? Buffer.from(entry.data) : undefined,
      );
    const wanted = entries.slice(150, 160);
    const written = wanted
      .flatMap(entry => tryDecodeFrames(entry) ?? [])
      .flatMap(one => Array.from({ length: one.count }, (_, i) => one.pageNumber(i)));
    const blocks = all.map(block => block.filter(({ database, page }) => database === only && written.includes(page)));
    assert.deepEqual(own(new MergedContent(index, commits, blocks, only).entries(151, 160)), own(wanted));
  }
});

test('a merged object does not duplicate B-tree cells that move between frequently written pages', () => {
  const random = new SeededRandom(1);
  const bytesOf = (size: number): Uint8Array => Uint8Array.from({ length: size }, () => random.below(256));
  // Like index entries, the cells have a common prefix.
  const cells = Array.from({ length: 640 }, () => Buffer.concat([Buffer.from('/page/00'), bytesOf(56)]));
  const pageOf = (): Uint8Array => {
    const start = random.below(cells.length - 64);
    return Buffer.concat(cells.slice(start, start + 64));
  };
  const entries = Array.from({ length: 240 }, (_, i) => framesEntry(1, 'app', [[2 + (i % 20), pageOf()]]));
  const { length } = merged(entries).bytes;
  assert.ok(length < 1.2 * 640 * 56, `${length} bytes`);
  const bulk = Array.from({ length: 256 }, (_, i) => framesEntry(1, 'app', [[2 + i, bytesOf(4096)]]));
  assert.ok(contentOf(merged(bulk)).index.blockSizes.length >= 4, 'pages with one version stay in small blocks');
});
