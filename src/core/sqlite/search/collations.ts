/** Collations that are named by a locale tag, such as `de` or `en-u-kn`. */

import { withShortMarkRuns } from './folding.ts';
import type { Heap } from '../internals/heap.ts';
import type { Pointer } from '../internals/wasm.ts';
import { LetterOrder } from './letter-order.ts';

/** Compares two UTF-8 strings in SQLite's heap. */
export type TextComparator = (heap: Heap, leftSize: number, left: Pointer, rightSize: number, right: Pointer) => number;

const MAX_CACHED_COLLATORS = 64;
/** Building a `LetterOrder` costs about as much as this many comparisons. */
const COMPARISONS_BEFORE_LETTER_ORDER = 10_000;
/** A language, script and region, followed by the extensions that `Intl.Collator` knows. It would silently ignore anything else. */
const LOCALE_TAG =
  /^[a-z]{2,3}(?:-[a-z]{4})?(?:-[a-z]{2}|-\d{3})?(?:-u(?:-co-[a-z\d]{3,8}|-kf-(?:upper|lower|false)|-kn(?:-true|-false)?){1,3})?$/;

const comparators = new Map<string, TextComparator>();

/** Returns undefined unless `tag`, in lower case, is a supported locale. */
export function comparatorFor(tag: string): TextComparator | undefined {
  const known = comparators.get(tag);
  if (known !== undefined) return known;
  const compare = collatorFor(tag)?.compare;
  if (compare === undefined) return undefined;
  if (comparators.size === MAX_CACHED_COLLATORS) comparators.clear();
  let comparisons = 0;
  let letters: LetterOrder | undefined;
  comparators.set(tag, (heap, leftSize, left, rightSize, right) => {
    if (letters === undefined && ++comparisons > COMPARISONS_BEFORE_LETTER_ORDER) letters = new LetterOrder(tag);
    return (
      letters?.compare(heap.bytes, leftSize, left, rightSize, right) ??
      compare(withShortMarkRuns(heap.text(left, leftSize)), withShortMarkRuns(heap.text(right, rightSize)))
    );
  });
  return comparators.get(tag);
}

function collatorFor(tag: string): Intl.Collator | undefined {
  if (!LOCALE_TAG.test(tag)) return undefined;
  try {
    if (Intl.Collator.supportedLocalesOf(tag).length === 0) return undefined;
    const collator = new Intl.Collator(tag);
    const { collation, script } = new Intl.Locale(tag);
    if (
      script !== undefined &&
      new Intl.DisplayNames('en', { type: 'script', fallback: 'none' }).of(script) === undefined
    )
      return undefined;
    return collation === undefined || collation === collator.resolvedOptions().collation ? collator : undefined;
  } catch {
    // The tag is invalid, or this build of Node.js has no `Intl`.
    return undefined;
  }
}
