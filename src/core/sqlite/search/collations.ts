/** The callback of all locale collations of one SQLite instance: the kernel, and what it needs from `Intl.Collator`. */

import { SQLITE_NOMEM } from '../../../base/lib/sqlite-codes.ts';
import { SqlError } from '../error.ts';
import type { Heap } from '../internals/heap.ts';
import type { WasmInstance } from '../internals/instance.ts';
import type { Pointer } from '../internals/wasm.ts';
import { CACHE_SIZE, createCollationKernel, ENTRY, NO_CHARACTER, type CollationCallback } from './collation-kernel.ts';
import { withShortMarkRuns } from './folding.ts';
import { JOINING, LetterOrder, NO_LETTER, type Letter } from './letter-order.ts';
import type { Locale } from './locales.ts';

/** `trim` keeps the memory within these limits. The characters of all locales count together, and Chinese has about 7,000 in common use. */
const MAX_CHARACTERS = 16_384;
const MAX_ALPHABETS = 64;

interface Alphabet {
  readonly order: LetterOrder;
  /** By the kernel's character. Null if it is not a simple one. */
  readonly letters: Map<number, Letter | null>;
}

export class Collations {
  readonly compare: CollationCallback;
  readonly #heap: Heap;
  readonly #localeById: (id: number) => Locale;
  readonly #cache: Pointer;
  readonly #alphabets = new Map<number, Alphabet>();
  #characterCount = 0;
  #wasCleared = false;

  /** `localeById` returns a locale of the running statement. Throws SqlError if there is no memory. The cache is never freed. */
  constructor({ exports, heap, memory }: WasmInstance, localeById: (id: number) => Locale) {
    this.#heap = heap;
    this.#localeById = localeById;
    this.#cache = exports.malloc(CACHE_SIZE);
    if (this.#cache === 0) throw new SqlError(SQLITE_NOMEM, 'out of memory');
    this.#clearCache();
    this.compare = createCollationKernel(this.#cache, {
      memory,
      fill: (entry, id, first, second) => this.#fill(entry, id, first, second),
      fallback: (id, leftSize, left, rightSize, right) =>
        localeById(id).collator.compare(
          withShortMarkRuns(heap.text(left, leftSize)),
          withShortMarkRuns(heap.text(right, rightSize)),
        ),
    });
  }

  /**
   * Forgets all letters if a limit is reached. Called when a statement starts, because a sort that exceeds a limit by itself would
   * otherwise learn its letters again and again. Must not be called during a comparison.
   */
  trim(): void {
    if (this.#characterCount < MAX_CHARACTERS && this.#alphabets.size < MAX_ALPHABETS) return;
    this.#alphabets.clear();
    this.#characterCount = 0;
    this.#clearCache();
  }

  #clearCache(): void {
    this.#heap.bytes.fill(0, this.#cache, this.#cache + CACHE_SIZE);
    this.#wasCleared = true;
  }

  #fill(entry: Pointer, id: number, first: number, second: number): void {
    const alphabet = this.#alphabetOf(id);
    this.#wasCleared = false;
    const firstLetter = this.#letterOf(alphabet, first);
    const secondLetter = this.#letterOf(alphabet, second);
    const joining = firstLetter && secondLetter ? alphabet.order.joiningOf(firstLetter, secondLetter) : JOINING.unknown;
    const letter =
      joining === JOINING.contraction ? alphabet.order.rank(firstLetter!.text + secondLetter!.text) : firstLetter;
    // The kernel may hold outdated ranks of the other string. An empty entry makes it fall back.
    if (this.#wasCleared) return;
    const { view } = this.#heap;
    view.setInt32(entry + ENTRY.first, first, true);
    view.setInt32(entry + ENTRY.second, second, true);
    view.setInt32(entry + ENTRY.locale, id, true);
    view.setInt32(entry + ENTRY.joining, joining, true);
    view.setFloat64(entry + ENTRY.low, letter?.low.rank ?? NaN, true);
    view.setFloat64(entry + ENTRY.high, letter?.high.rank ?? NaN, true);
  }

  #alphabetOf(id: number): Alphabet {
    let alphabet = this.#alphabets.get(id);
    if (alphabet === undefined) {
      const order = new LetterOrder(this.#localeById(id).tag, () => this.#clearCache());
      alphabet = { order, letters: new Map([[NO_CHARACTER, NO_LETTER]]) };
      this.#alphabets.set(id, alphabet);
    }
    return alphabet;
  }

  #letterOf({ order, letters }: Alphabet, character: number): Letter | null {
    const known = letters.get(character);
    if (known !== undefined || this.#characterCount === MAX_CHARACTERS) return known ?? null;
    const bytes = [24, 16, 8, 0].map(shift => (character >>> shift) & 0xff).filter(byte => byte !== 0);
    const letter = order.letterOf(Buffer.from(bytes).toString()) ?? null;
    letters.set(character, letter);
    this.#characterCount++;
    return letter;
  }
}
