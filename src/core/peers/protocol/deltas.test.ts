import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { DecodeError, encodeUtf8 } from '../../../base/lib/bytes.ts';
import type { AppendEntries, RaftEntry } from '../../raft/index.ts';
import { damaged } from '../../../protocol/wire/arbitraries.test.helpers.ts';
import { framesSize, writeFrames } from '../../disk-format/index.ts';
import { BasePages, DeltaMismatchError, encodeDeltas, encodeMessage, PeerParser, shouldUseDeltas } from './index.ts';

const PAGE_SIZE = 4096;
const MIB = 1024 * 1024;

/** A FRAMES command at an odd offset in its buffer, as it can arrive from the network. `tail` stands for receipts. */
function frames(name: string, pages: readonly (readonly [number, Uint8Array])[], tail = 0): RaftEntry {
  const data = new Uint8Array(1 + framesSize(encodeUtf8(name), pages.length) + tail).subarray(1);
  const images = {
    count: pages.length,
    pageNumber: (i: number) => pages[i]![0],
    pageData: (i: number) => pages[i]![1],
  };
  writeFrames(data, 0, encodeUtf8(name), images);
  return { term: 2, type: 'command', data };
}

function append(...entries: readonly RaftEntry[]): AppendEntries {
  return { kind: 'appendEntries', term: 3, previousIndex: 7, previousTerm: 1, commitIndex: 5, entries };
}

function receive(parser: PeerParser, bytes: Uint8Array, cut = 0): unknown {
  parser.push(bytes.subarray(0, cut));
  parser.push(bytes.subarray(cut));
  const event = parser.next();
  return event?.kind === 'message' ? event.message : event;
}

const filled = (value: number): Uint8Array => new Uint8Array(PAGE_SIZE).fill(value);

test('delta decoding rebuilds every entry exactly, regardless of earlier messages on the connection', async () => {
  const edit = fc.tuple(fc.nat(PAGE_SIZE - 1), fc.oneof(fc.nat(70), fc.nat(PAGE_SIZE)), fc.nat(255));
  // Pages 1, 1025 and 2049 share a slot.
  const page = fc.tuple(fc.constantFrom(1, 2, 1025, 2049, 0xfffffffe), fc.array(edit, { maxLength: 4 }));
  const transaction = fc.record({
    name: fc.constantFrom('a', 'b', 'a longer name'),
    pages: fc.array(page, { minLength: 1, maxLength: 20 }),
    tail: fc.constantFrom(0, 8, 64),
  });
  const other = fc.record({
    term: fc.nat(),
    type: fc.constantFrom('command', 'barrier', 'change'),
    data: fc.nat(4).chain(words => fc.uint8Array({ minLength: 8 * words, maxLength: 8 * words })),
  });
  const step = fc.tuple(fc.array(fc.oneof(transaction, other), { maxLength: 3 }), fc.boolean(), fc.nat(300));
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 8 }), steps => {
      const [bases, parser] = [new BasePages(), new PeerParser({ allocate: size => new Uint8Array(size).fill(0xa5) })];
      const images = new Map<string, Uint8Array>();
      for (const [items, hasDeltas, cut] of steps) {
        const entries = items.map((item): RaftEntry => {
          if ('data' in item) return { ...item };
          const pages = item.pages.map(([number, edits]) => {
            const image = (images.get(`${item.name} ${number}`) ?? filled(0)).slice();
            for (const [start, length, value] of edits) image.fill(value, start, start + length);
            images.set(`${item.name} ${number}`, image);
            return [number, image] as const;
          });
          return frames(item.name, pages, item.tail);
        });
        const message = append(...entries);
        const bytes = hasDeltas ? encodeDeltas(message, bases) : Buffer.concat(encodeMessage(message));
        assert.deepEqual(receive(parser, new Uint8Array(bytes), cut), message);
      }
    }),
  );
});

test('a page delta contains only the changed blocks of the page', () => {
  const [bases, saved] = [new BasePages(), [] as number[]];
  const parser = new PeerParser({ saved: bytes => saved.push(bytes) });
  const first = encodeDeltas(append(frames('demo', [[2, filled(1)]])), bases);
  const second = encodeDeltas(append(frames('demo', [[2, filled(1).fill(9, 100, 104)]])), bases);
  assert.deepEqual([first.length, second.length], [152 + PAGE_SIZE, 152 + 32]);
  for (const bytes of [first, second]) receive(parser, bytes);
  assert.deepEqual(saved, [0, PAGE_SIZE - 64]);
});

test('detects a delta applied to the wrong base page', async () => {
  await fc.assert(
    fc.property(fc.nat(PAGE_SIZE - 1), position => {
      const [bases, parser] = [new BasePages(), new PeerParser()];
      receive(parser, encodeDeltas(append(frames('demo', [[2, filled(1)]])), bases));
      const message = append(frames('demo', [[2, filled(1).fill(0, position, position + 1)]]));
      // The receiver misses the first of two messages.
      encodeDeltas(message, bases);
      assert.throws(() => receive(parser, encodeDeltas(message, bases)), DeltaMismatchError);
    }),
  );
});

test('a corrupt delta is either rejected or still yields the original data', async () => {
  // Zeros are also the base of a new parser. The delta is then small, so most damage hits its structure.
  const bases = new BasePages();
  encodeDeltas(append(frames('demo', [[2, filled(0)]])), bases);
  const { data } = frames('demo', [[2, filled(0).fill(7, 30, 70)]]);
  const bytes = encodeDeltas(append({ term: 2, type: 'command', data }), bases).slice();
  await fc.assert(
    fc.property(damaged(fc.constant(bytes.subarray(16))), header => {
      const message = new Uint8Array([...bytes.subarray(0, 16), ...header]);
      new DataView(message.buffer).setUint32(8, header.length, true);
      try {
        const { entries } = receive(new PeerParser(), message) as AppendEntries;
        for (const entry of entries) assert.deepEqual(entry.data, data);
      } catch (error) {
        if (!(error instanceof DecodeError)) throw error;
      }
    }),
    { numRuns: 1000 },
  );
});

test('rejects sizes and slots beyond the limits before it allocates memory for them', () => {
  for (const [offset, value, expected] of [
    [68, 2 * MIB + 8, /oversized deltas/],
    [76, 0xfffffff8, /pages do not fit/],
    [80, 0xffffffff, /pages do not fit/],
    [132, 1024, /invalid slot 1024/],
  ] as const) {
    const bytes = encodeDeltas(append(frames('demo', [[2, filled(0)]])), new BasePages()).slice();
    new DataView(bytes.buffer).setUint32(offset, value, true);
    const parser = new PeerParser({ allocate: () => assert.fail('allocated') });
    assert.throws(() => receive(parser, bytes), expected);
    assert.equal(parser.bufferedBytes, 0);
  }
});

test('keeps at most 4 MiB of delta base pages and accounts for their memory', () => {
  const [bases, parser] = [new BasePages(), new PeerParser()];
  for (let first = 1; first < 3000; first += 200) {
    const pages = Array.from({ length: 200 }, (_, i) => [first + i, filled(i)] as const);
    receive(parser, encodeDeltas(append(frames('demo', pages)), bases));
  }
  assert.deepEqual([bases.bytes, parser.bufferedBytes], [4 * MIB, 4 * MIB]);
});

test('uses no deltas for heartbeats, large entries and large messages', () => {
  const suits = (...sizes: number[]): boolean =>
    shouldUseDeltas(sizes.map(size => ({ term: 1, type: 'command', data: new Uint8Array(size) })));
  assert.deepEqual([suits(4144), suits(8, MIB)], [true, true]);
  assert.deepEqual([suits(), suits(8), suits(MIB + 8), suits(MIB, MIB)], [false, false, false, false]);
});
