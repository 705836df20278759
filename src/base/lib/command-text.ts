/** Formats commands for users to copy into a shell. */

const PLAIN_WORD = /^[\w@%+:,./-][\w@%+=:,./-]*$/;
const SPECIAL_IN_DOUBLE_QUOTES = /["$`!]|\\(?:\\|$)/;
const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;

/** Quotes any text for a POSIX shell script. */
export const shellQuote = (text: string): string => `'${text.replaceAll("'", String.raw`'\''`)}'`;

/** Returns one argument of a command, on one line, with quotes if it needs them. */
export function argumentText(word: string): string {
  if (PLAIN_WORD.test(word)) return word;
  if (word.search(UNPRINTABLE) >= 0)
    return `$'${word.replaceAll(/['\\]/g, '\\$&').replaceAll(UNPRINTABLE, octalEscapes)}'`;
  // Prefer double quotes, which also work on Windows.
  return SPECIAL_IN_DOUBLE_QUOTES.test(word) ? shellQuote(word) : `"${word}"`;
}

/** Returns a `dqlite-node` command with these arguments. */
export function commandText(words: readonly string[]): string {
  return ['dqlite-node', ...words.map(argumentText)].join(' ');
}

function octalEscapes(character: string): string {
  return Array.from(new TextEncoder().encode(character), byte => `\\${byte.toString(8).padStart(3, '0')}`).join('');
}
