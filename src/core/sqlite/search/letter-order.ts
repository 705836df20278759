/** The order of a locale's letters, and their contractions (such as Czech "ch"), as read from `Intl.Collator`. */

/**
 * The characters whose contractions `joiningOf` can detect. A mark, a modifier letter or an apostrophe can join characters that
 * do not form a contraction by themselves. Scripts that write vowels as marks would gain little.
 */
const SIMPLE_CHARACTER =
  /^(?:[ -&(-~가-힣]|(?=[\p{Lu}\p{Ll}\p{Lo}])[\p{sc=Latn}\p{sc=Grek}\p{sc=Cyrl}\p{sc=Armn}\p{sc=Geor}\p{sc=Hebr}\p{sc=Arab}\p{sc=Hani}\p{sc=Hira}\p{sc=Kana}])$/u;
/** Has no weight, but prevents a contraction. */
const GRAPHEME_JOINER = '\u034f';
/** Sorts after all other characters. */
const HIGHEST = '\uffff';

/**
 * Contractions are detected pair by pair. That assumes that any two adjacent simple characters of a longer contraction are a contraction
 * too. The only exceptions in ICU's data (`ucol_getContractionsAndExpansions`) are two ASCII letters followed by one of these
 * characters, as in Hungarian "ssz" and a decomposed Croatian "dž".
 */
const THIRD_CHARACTERS = Array.from('abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ\u030c');

/** Whether two adjacent characters are a contraction. `unknown` must be 0, the value in an empty cache entry. */
export const JOINING = { unknown: 0, separate: 1, contraction: 2 } as const;

const ASCII_COUNT = 0x80;
const NOT_TESTED = -1;

interface Bound {
  readonly text: string;
  rank: number;
}

/**
 * Every text that starts with this letter sorts between its bounds, unless the letter is part of a contraction. Bounds ignore
 * case and accents. The range of a letter that sorts as several lies within that of the first, as ß lies within s.
 */
export interface Letter {
  readonly text: string;
  readonly low: Bound;
  readonly high: Bound;
}

/** The start or end of a text. */
export const NO_LETTER: Letter = { text: '', low: { text: '', rank: -Infinity }, high: { text: '', rank: -Infinity } };
/** No comparison with this rank is true. */
const UNRANKED: Bound = { text: '', rank: NaN };

export class LetterOrder {
  readonly #collator: Intl.Collator;
  readonly #isNumeric: boolean;
  readonly #onRenumbered: () => void;
  /** In ascending order. */
  readonly #bounds: Bound[] = [];
  /** The results for ASCII pairs, whose test takes several microseconds. */
  readonly #asciiJoinings = new Int8Array(ASCII_COUNT ** 2).fill(NOT_TESTED);

  /** `onRenumbered` is called when the ranks of earlier letters change. */
  constructor(tag: string, onRenumbered: () => void) {
    this.#collator = new Intl.Collator(tag, { sensitivity: 'base' });
    this.#isNumeric = this.#collator.resolvedOptions().numeric;
    this.#onRenumbered = onRenumbered;
  }

  /** Returns undefined unless `text` is one simple character. */
  letterOf(text: string): Letter | undefined {
    if (!SIMPLE_CHARACTER.test(text)) return undefined;
    if (this.#collator.compare(text, '') === 0 || (this.#isNumeric && /\d/.test(text)))
      return { text, low: UNRANKED, high: UNRANKED };
    return this.rank(text);
  }

  /** `text` is a simple character with a weight, or a contraction. */
  rank(text: string): Letter {
    return { text, low: this.#boundOf(text), high: this.#boundOf(text + HIGHEST) };
  }

  joiningOf(first: Letter, second: Letter): number {
    if (first === NO_LETTER || second === NO_LETTER) return JOINING.separate;
    if (this.#contract(first, second, [''])) return first.low === UNRANKED ? JOINING.unknown : JOINING.contraction;
    const firstCode = first.text.charCodeAt(0);
    const secondCode = second.text.charCodeAt(0);
    if (firstCode >= ASCII_COUNT || secondCode >= ASCII_COUNT) return JOINING.separate;
    const pair = firstCode * ASCII_COUNT + secondCode;
    if (this.#asciiJoinings[pair] === NOT_TESTED)
      this.#asciiJoinings[pair] = this.#contract(first, second, THIRD_CHARACTERS) ? JOINING.unknown : JOINING.separate;
    return this.#asciiJoinings[pair]!;
  }

  /** Whether separating two letters changes their order, before any of these endings. */
  #contract(first: Letter, second: Letter, endings: readonly string[]): boolean {
    let together = '';
    let apart = '';
    for (const ending of endings) {
      together += first.text + second.text + ending + GRAPHEME_JOINER;
      apart += first.text + GRAPHEME_JOINER + second.text + ending + GRAPHEME_JOINER;
    }
    return this.#collator.compare(together, apart) !== 0;
  }

  #boundOf(text: string): Bound {
    const bounds = this.#bounds;
    let low = 0;
    let high = bounds.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      const order = this.#collator.compare(bounds[middle]!.text, text);
      if (order === 0) return bounds[middle]!;
      if (order < 0) low = middle + 1;
      else high = middle;
    }
    const previous = bounds[low - 1]?.rank ?? -Number.MAX_SAFE_INTEGER;
    const next = bounds[low]?.rank ?? Number.MAX_SAFE_INTEGER;
    const added = { text, rank: (previous + next) / 2 };
    bounds.splice(low, 0, added);
    if (added.rank === previous || added.rank === next) {
      for (const [rank, bound] of bounds.entries()) bound.rank = rank;
      this.#onRenumbered();
    }
    return added;
  }
}
