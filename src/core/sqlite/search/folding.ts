/** `casefold` and `unaccent`. Both map each character by itself, so a part of a text folds to a part of the folded text. */

import { TRANSIENT } from '../constants.ts';
import { checkDeadline, javaScriptFunction, textArgument, withHeapCopy, type SearchFunction } from './sql-function.ts';

/** The clock is checked after this many UTF-16 code units. */
const CHUNK_LENGTH = 16_384;
/** SQLite's own checks are frequent enough for texts up to this length. */
const SHORT_LENGTH = 256;

/** Letters that Unicode does not decompose, in pairs with their replacement. */
const PLAIN_LETTERS =
  "Æ AE æ ae Ð D ð d Ø O ø o Þ TH þ th ß ss ẞ SS Đ D đ d Ħ H ħ h ı i ĸ q Ŀ L ŀ l Ł L ł l ŉ 'n Ŋ N ŋ n Œ OE œ oe Ŧ T ŧ t " +
  'Ɓ B ɓ b Ɗ D ɗ d Ɖ D ɖ d Ɛ E ɛ e Ƒ F ƒ f Ǥ G ǥ g Ɨ I ɨ i Ƙ K ƙ k Ɲ N ɲ n Ʉ U ʉ u Ʋ V ʋ v Ƴ Y ƴ y';

/** Unicode's full case folding. JavaScript has none, but a round trip through upper case differs only in three ways. */
export function casefold(text: string): string {
  return text.toLowerCase().replaceAll(/[^\0-\x7fı]+/g, run =>
    run
      .toUpperCase()
      .toLowerCase()
      .replaceAll('ς', 'σ')
      .replaceAll(/[\u13f8-\u13fd\uab70-\uabbf]/g, cherokee => cherokee.toUpperCase()),
  );
}

/** Normalization is quadratic in the length of a run of marks, so this splits runs that no language has (UAX #15, "Stream-Safe Text"). */
export function withShortMarkRuns(text: string): string {
  return text.length <= 30 ? text : text.replaceAll(/\p{Mark}{30}(?=\p{Mark})/gu, '$&\u034f');
}

let replacements: Map<string, string> | undefined;

/** Removes diacritics from Latin and Greek letters and from ё. In other scripts, marks distinguish letters or vowels. */
export function unaccent(text: string): string {
  // Composing first keeps the mark of й, however the text spells it.
  return withShortMarkRuns(text)
    .normalize('NFC')
    .replaceAll(/(?![a-zA-Z])[\p{Script=Latin}\p{Script=Greek}Ёё]|[\u0300-\u036f]/gu, plainLetterOf);
}

function plainLetterOf(letter: string): string {
  const known = (replacements ??= new Map(
    Array.from(PLAIN_LETTERS.matchAll(/(\S) (\S+)/g), ([, from, to]) => [from!, to!]),
  ));
  let plain = known.get(letter);
  if (plain === undefined) {
    const bases = letter.normalize('NFKD').replaceAll(/\p{Mark}/gu, '');
    plain = Array.from(bases, base => known.get(base) ?? base).join('');
    known.set(letter, plain);
  }
  return plain;
}

export function foldingFunction(fold: (text: string) => string): SearchFunction {
  return javaScriptFunction(1, (host, context, values) => {
    const { instance } = host;
    const text = textArgument(instance, values, 0);
    if (text === undefined) return;
    let folded = '';
    for (let start = 0, end = 0; start < text.length; start = end) {
      end = start + CHUNK_LENGTH;
      if (end < text.length) {
        // Keep a surrogate pair, and a letter with its marks, in one chunk.
        end += /^[\udc00-\udfff]?\p{Mark}*/u.exec(text.slice(end, end + 32))![0].length;
      }
      if (text.length > SHORT_LENGTH) checkDeadline(host);
      folded += fold(text.slice(start, end));
    }
    withHeapCopy(instance, folded, (pointer, size) =>
      instance.exports.sqlite3_result_text(context, pointer, size, TRANSIENT),
    );
  });
}
