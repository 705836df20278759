/** The locales that can name a collation, such as `de` or `en-u-kn`. */

export interface Locale {
  /** Positive, and unique in this thread. */
  readonly id: number;
  readonly tag: string;
  readonly collator: Intl.Collator;
}

const MAX_CACHED_LOCALES = 64;
/** A language, script and region, followed by the extensions that `Intl.Collator` knows. It would silently ignore anything else. */
const LOCALE_TAG =
  /^[a-z]{2,3}(?:-[a-z]{4})?(?:-[a-z]{2}|-\d{3})?(?:-u(?:-co-[a-z\d]{3,8}|-kf-(?:upper|lower|false)|-kn(?:-true|-false)?){1,3})?$/;

const locales = new Map<string, Locale>();
let lastId = 0;

/** Returns undefined unless `tag`, in lower case, is a supported locale. */
export function localeOf(tag: string): Locale | undefined {
  const known = locales.get(tag);
  if (known !== undefined) return known;
  const collator = collatorFor(tag);
  if (collator === undefined) return undefined;
  if (locales.size === MAX_CACHED_LOCALES) locales.clear();
  locales.set(tag, { id: ++lastId, tag, collator });
  return locales.get(tag);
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
    // `resolvedOptions().collation` can be "default" for a language's usual order, so compare the resolved locale.
    const resolved = new Intl.Locale(collator.resolvedOptions().locale);
    return collation === resolved.collation || collation === 'default' ? collator : undefined;
  } catch {
    // The tag is invalid, or this build of Node.js has no `Intl`.
    return undefined;
  }
}
