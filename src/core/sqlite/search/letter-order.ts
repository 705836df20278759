/**
 * Compares Latin, Greek and Cyrillic text by its first differing letter, without decoding it. Almost all comparisons of a sort end
 * that way. The order of the letters, and their contractions (such as Czech "ch"), are read from `Intl.Collator`.
 */

const END_OF_CYRILLIC = 0x530;
/** Omits marks and apostrophes, which can form a contraction with characters that are not adjacent. */
const SIMPLE_CHARACTER = /[ -&(-~\p{Lu}\p{Ll}]/u;
/** Has no weight, but prevents a contraction. */
const GRAPHEME_JOINER = '\u034f';
/** Sorts after all other characters. */
const HIGHEST = '\uffff';

const NO_RANK = 0;
const END_RANK = 1;

/** How a character relates to its neighbors. */
const NOT_SIMPLE = 0;
const NOT_PROBED = 1;
const SEPARATE = 2;
const CONTRACTING = 3;

export class LetterOrder {
  readonly #collator: Intl.Collator;
  readonly #characters = Array.from({ length: END_OF_CYRILLIC }, (_, code) => String.fromCharCode(code)).filter(
    character => SIMPLE_CHARACTER.test(character),
  );
  /** The position of each character in the alphabet, without regard to case and accents. */
  readonly #ranks = new Uint16Array(END_OF_CYRILLIC);
  readonly #kinds = new Uint8Array(END_OF_CYRILLIC);

  /** Takes a few milliseconds. */
  constructor(tag: string) {
    const collator = (this.#collator = new Intl.Collator(tag, { sensitivity: 'base' }));
    const { numeric } = collator.resolvedOptions();
    let previous = '';
    let rank = END_RANK;
    for (const letter of this.#characters.toSorted(collator.compare)) {
      if (collator.compare(letter, '') === 0 || (numeric && /\d/.test(letter))) continue;
      this.#kinds[letter.charCodeAt(0)] = NOT_PROBED;
      if (collator.compare(previous, letter) !== 0) {
        // A letter that sorts as several, such as ß, has no position of its own.
        if (previous !== '' && collator.compare(letter, previous + HIGHEST) < 0) continue;
        previous = letter;
        rank++;
      }
      this.#ranks[letter.charCodeAt(0)] = rank;
    }
  }

  /** Compares two UTF-8 strings in `bytes`. Returns undefined if only the collator can decide. */
  compare(bytes: Uint8Array, leftSize: number, left: number, rightSize: number, right: number): number | undefined {
    const size = Math.min(leftSize, rightSize);
    let same = 0;
    while (same < size && bytes[left + same] === bytes[right + same]) same++;
    if (same === leftSize && same === rightSize) return 0;
    if (same > 0 && bytes[left + same - 1]! >= 0xc0) same--;
    const before = same === 0 ? SEPARATE : this.#kindOf(lastCode(bytes, left, left + same));
    if (before === NOT_SIMPLE) return undefined;
    const leftRank = this.#rankAt(bytes, left + same, left + leftSize, before);
    const rightRank = this.#rankAt(bytes, right + same, right + rightSize, before);
    return leftRank === NO_RANK || rightRank === NO_RANK || leftRank === rightRank ? undefined : leftRank - rightRank;
  }

  /** Returns the rank of a character, unless its neighbors may change it. */
  #rankAt(bytes: Uint8Array, start: number, end: number, before: number): number {
    if (start === end) return END_RANK;
    const code = firstCode(bytes, start, end);
    const next = start + (code < 0x80 ? 1 : 2);
    const after = next === end ? SEPARATE : this.#kindOf(firstCode(bytes, next, end));
    const mayContract = (before === CONTRACTING || after === CONTRACTING) && this.#kindOf(code) === CONTRACTING;
    return after === NOT_SIMPLE || mayContract ? NO_RANK : this.#ranks[code]!;
  }

  #kindOf(code: number): number {
    const kind = this.#kinds[code]!;
    return kind === NOT_PROBED ? (this.#kinds[code] = this.#probe(String.fromCharCode(code))) : kind;
  }

  /** Tries a letter next to every other. Each letter of a longer contraction also occurs in a two-letter contraction. */
  #probe(letter: string): number {
    const adjacent = this.#characters.join(letter);
    const apart = this.#characters.join(GRAPHEME_JOINER + letter + GRAPHEME_JOINER);
    return this.#collator.compare(adjacent, apart) === 0 ? SEPARATE : CONTRACTING;
  }
}

/** Returns 0, which is not a simple character, for invalid UTF-8 and for other scripts. */
function firstCode(bytes: Uint8Array, start: number, end: number): number {
  const lead = bytes[start]!;
  if (lead < 0x80) return lead;
  if (lead < 0xc2 || start + 1 === end || (bytes[start + 1]! & 0xc0) !== 0x80) return 0;
  const code = ((lead - 0xc0) << 6) | (bytes[start + 1]! & 0x3f);
  return code < END_OF_CYRILLIC ? code : 0;
}

function lastCode(bytes: Uint8Array, start: number, end: number): number {
  const last = bytes[end - 1]!;
  if (last < 0x80) return last;
  return end - start > 1 && bytes[end - 2]! >= 0xc0 ? firstCode(bytes, end - 2, end) : 0;
}
