import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../base/lib/random.ts';
import { LetterOrder } from './letter-order.ts';

const LETTERS = Array.from('abcdefghijklmnopqrstuvwxyz');
const extended = (words: readonly string[]): string[] => words.flatMap(word => LETTERS.map(letter => word + letter));
const PAIRS = extended(LETTERS);
const TRIPLES = extended(PAIRS);
const VARIANTS = ['de-u-co-phonebk', 'es-u-co-trad', 'vi-u-co-trad', 'ln-u-co-phonetic', 'en-u-kn', 'fr-ca', 'sr-latn'];
const TAGS = [...Intl.Collator.supportedLocalesOf([...PAIRS, ...TRIPLES]), ...VARIANTS];

/** Characters that interact in some language. */
const ALPHABETS = [
  "cChHsz'd",
  'dzsžecyl',
  'ngbjyhkp',
  'aAåäæeb\u0308\u0323',
  'sßtþhœoöe',
  'iIıİl·\u0307\0',
  '019 -a٣',
  'иийеёкьx\u0306',
  'σςαάᾳι語😀',
].map(alphabet => Array.from(alphabet));

function compare(order: LetterOrder, left: Buffer, right: Buffer): number | undefined {
  return order.compare(Buffer.concat([left, right]), left.length, 0, right.length, left.length);
}

test('agrees with Intl.Collator in every language, also on invalid UTF-8', () => {
  const random = new SeededRandom(1);
  const sample = Array.from({ length: 150 }, () => String.fromCharCode(random.below(0x600)));
  const word = (alphabet: readonly string[]): Buffer => {
    const bytes = Buffer.from(Array.from({ length: random.below(5) }, () => random.pick(alphabet)).join(''));
    return random.chance(0.05) ? bytes.subarray(random.below(2), -1) : bytes;
  };
  const cases = [...ALPHABETS, sample].flatMap(alphabet =>
    Array.from({ length: 1500 }, () => {
      const prefix = word(alphabet);
      return [Buffer.concat([prefix, word(alphabet)]), Buffer.concat([prefix, word(alphabet)])] as const;
    }),
  );
  for (const tag of TAGS) {
    const [order, collator] = [new LetterOrder(tag), new Intl.Collator(tag)];
    let decided = 0;
    for (const [left, right] of cases) {
      const result = compare(order, left, right);
      if (result === undefined) continue;
      decided++;
      if (Math.sign(result) !== collator.compare(left.toString(), right.toString()))
        assert.fail(`${tag}: "${left.toString()}" and "${right.toString()}"`);
    }
    assert.ok(decided > cases.length / 4, `${tag}: only ${decided} comparisons were decided`);
  }
});

test('each letter of a contraction of three is also in a contraction of two', () => {
  const text = TRIPLES.join('');
  for (const tag of TAGS) {
    const collator = new Intl.Collator(tag, { sensitivity: 'base' });
    const contracts = (pair: string): boolean => collator.compare(pair, pair.split('').join('\u034f')) !== 0;
    const pairs = PAIRS.filter(contracts);
    const apart = text.replaceAll(new RegExp(`[^${pairs.join('')}]`, 'g'), '\u034f$&\u034f');
    assert.equal(collator.compare(text, apart), 0, tag);
  }
});
