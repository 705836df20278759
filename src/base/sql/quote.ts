/** Quoting of SQL identifiers and strings, and case folding of identifiers. */

export function quoteName(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

export function quoteText(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

/** Removes the quotes or brackets around a token, if it has any. */
export function unquote(token: string): string {
  const mark = token.charAt(0);
  if (mark === '[') return token.slice(1, -1);
  return /["'`]/.test(mark) ? token.slice(1, -1).replaceAll(mark + mark, mark) : token;
}

const NON_ASCII = /[\u0080-\uffff]/;

/**
 * Returns a name in the form in which SQLite compares it. SQLite ignores the case of ASCII letters only, so `Ü` and `ü`
 * are different tables. Never use `toLowerCase` for this.
 */
export const foldCase = (name: string): string =>
  NON_ASCII.test(name) ? name.replaceAll(/[A-Z]+/g, letters => letters.toLowerCase()) : name.toLowerCase();

/** Like `foldCase`, but converts to upper case. `toUpperCase` would turn the name `ſelect` into a keyword. */
export const toAsciiUpper = (word: string): string =>
  NON_ASCII.test(word) ? word.replaceAll(/[a-z]+/g, letters => letters.toUpperCase()) : word.toUpperCase();
