/** Collations that are named by a locale tag, such as `de` or `en-u-kn`. */

import type { Heap } from '../internals/heap.ts';
import type { Pointer } from '../internals/wasm.ts';

/** Compares two UTF-8 strings in SQLite's heap. */
export type TextComparator = (heap: Heap, leftSize: number, left: Pointer, rightSize: number, right: Pointer) => number;

const MAX_CACHED_COLLATORS = 64;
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
  comparators.set(tag, (heap, leftSize, left, rightSize, right) =>
    compare(heap.text(left, leftSize), heap.text(right, rightSize)),
  );
  return comparators.get(tag);
}

function collatorFor(tag: string): Intl.Collator | undefined {
  if (!LOCALE_TAG.test(tag)) return undefined;
  try {
    if (Intl.Collator.supportedLocalesOf(tag).length === 0) return undefined;
    const collator = new Intl.Collator(tag);
    const { collation } = new Intl.Locale(tag);
    return collation === undefined || collation === collator.resolvedOptions().collation ? collator : undefined;
  } catch {
    // The tag is invalid, or this build of Node.js has no `Intl`.
    return undefined;
  }
}
