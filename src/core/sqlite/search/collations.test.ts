import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FIRST_SEED } from '../../../../test/support/seeds.ts';
import { SeededRandom } from '../../../base/lib/random.ts';
import { WasmInstance } from '../internals/instance.ts';
import { Collations } from './collations.ts';

const LETTERS = Array.from('abcdefghijklmnopqrstuvwxyz');
const extended = (words: readonly string[]): string[] => words.flatMap(word => LETTERS.map(letter => word + letter));
const PAIRS = extended(LETTERS);
const TRIPLES = extended(PAIRS);
const VARIANTS = [
  'de-u-co-phonebk',
  'es-u-co-trad',
  'vi-u-co-trad',
  'ln-u-co-phonetic',
  'zh-u-co-stroke',
  'ko-u-co-unihan',
  'en-u-kn',
  'fr-ca',
  'sr-latn',
];
const TAGS = [...Intl.Collator.supportedLocalesOf([...PAIRS, ...TRIPLES]), ...VARIANTS];

/** Characters that interact in some language. */
const ALPHABETS = [
  "cChHsz'd",
  'dzsžecyl',
  'sSzZdDa',
  'dzǆ\u030c\u0323a',
  'ngbjyhkp',
  'aAåäæeb\u0308\u0323',
  'sßtþhœoöe',
  'iIıİl·\u0307\0',
  '019 -a٣',
  'иийеёкьx\u0306',
  'σςαάᾳι語😀',
  '重庆沈阳藏文虫𠀀',
  'かカがきーゝ\u3099ｶ',
  '가각간나伽ㄱ\u11a8',
  'ابھآألﻻ\u0654',
].map(alphabet => Array.from(alphabet));

const hanCharacters = (count: number): string[] =>
  Array.from({ length: count }, (_, i) => String.fromCharCode(0x4e00 + i));

/** Compares strings as SQLite would, and counts the comparisons that need the collator. */
class Sorter {
  fallbacks = 0;
  readonly collations: Collations;
  readonly #instance = new WasmInstance();
  readonly #buffer = this.#instance.exports.malloc(1024);
  readonly #collators = TAGS.map(tag => new Intl.Collator(tag));

  constructor() {
    this.collations = new Collations(this.#instance, id => {
      const compare = (left: string, right: string): number => {
        this.fallbacks++;
        return this.#collators[id - 1]!.compare(left, right);
      };
      return { id, tag: TAGS[id - 1]!, collator: { compare } as Intl.Collator };
    });
  }

  check(tag: string, left: Buffer, right: Buffer): void {
    const id = TAGS.indexOf(tag) + 1;
    const second = this.#buffer + left.length;
    this.#instance.heap.bytes.set(left, this.#buffer);
    this.#instance.heap.bytes.set(right, second);
    const result = this.collations.compare(id, left.length, this.#buffer, right.length, second);
    if (result !== this.#collators[id - 1]!.compare(left.toString(), right.toString()))
      assert.fail(
        `${tag}: "${left.toString()}" (${left.toString('hex')}) and "${right.toString()}" (${right.toString('hex')})`,
      );
  }

  /** Checks each word against its successor, and returns the share of comparisons that needed the collator. */
  checkInTurn(tag: string, words: readonly string[]): number {
    this.fallbacks = 0;
    for (let i = 1; i < words.length; i++) this.check(tag, Buffer.from(words[i - 1]!), Buffer.from(words[i]!));
    return this.fallbacks / words.length;
  }
}

test('agrees with Intl.Collator in every language, also on invalid UTF-8', () => {
  const random = new SeededRandom(FIRST_SEED);
  const samples = [0x700, 0x30000].map(end =>
    Array.from({ length: 100 }, () => String.fromCodePoint(random.below(end))),
  );
  const word = (alphabet: readonly string[]): Buffer => {
    const bytes = Buffer.from(Array.from({ length: random.below(4) }, () => random.pick(alphabet)).join(''));
    return random.chance(0.05) ? bytes.subarray(random.below(2), -1) : bytes;
  };
  const cases = [...ALPHABETS, ...samples].flatMap(alphabet =>
    Array.from({ length: 1000 }, () => {
      const prefix = word(alphabet);
      return [Buffer.concat([prefix, word(alphabet)]), Buffer.concat([prefix, word(alphabet)])] as const;
    }),
  );
  const sorter = new Sorter();
  const maxFallbacks = 0.7 * cases.length;
  const runStatement = (tag: string): void => {
    sorter.collations.trim();
    sorter.fallbacks = 0;
    for (const [left, right] of cases) sorter.check(tag, left, right);
  };
  for (const tag of TAGS) {
    runStatement(tag);
    // All languages share the limit on characters. A statement that reaches it uses the collator, and the next one starts afresh.
    if (sorter.fallbacks >= maxFallbacks) runStatement(tag);
    assert.ok(sorter.fallbacks < maxFallbacks, `${tag}: ${sorter.fallbacks} comparisons needed the collator`);
  }
});

test('detects contractions whose first two letters are no contraction', () => {
  const sorter = new Sorter();
  sorter.checkInTurn('hu', ['Ssza', 'sza', 'SSZA', 'st', 'ddzsa', 'dzsa']);
  sorter.checkInTurn('hr', ['dz\u030ca', 'ǆ', 'dz\u0323\u030ca', 'ǆ']);
});

test('leaves a long run of letters that differ only in case to the collator', () => {
  const sorter = new Sorter();
  assert.equal(sorter.checkInTurn('de', ['Abcx', 'abcy']), 0);
  assert.ok(sorter.checkInTurn('de', ['Abcdefx', 'abcdefy']) > 0);
});

test('keeps the order when letters arrive sorted, which exhausts the gaps between ranks', () => {
  const sorted = hanCharacters(2000).sort(new Intl.Collator('zh').compare);
  for (const words of [sorted, sorted.toReversed()]) {
    const sorter = new Sorter();
    assert.ok(sorter.checkInTurn('zh', words) < 0.1);
    const distant = words.map((_, i) => words[(i * 997) % words.length]!);
    assert.equal(sorter.checkInTurn('zh', distant), 0);
  }
});

test('leaves characters beyond the limit to the collator, until the next statement starts', () => {
  const sorter = new Sorter();
  sorter.checkInTurn('ja', hanCharacters(20_000));
  assert.ok(sorter.checkInTurn('de', PAIRS) > 0.99);
  sorter.collations.trim();
  assert.ok(sorter.checkInTurn('de', PAIRS) < 0.01);
});
