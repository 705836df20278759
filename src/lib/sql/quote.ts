/** Quoting of SQL identifiers and strings, and case folding of identifiers. */

export function quoteName(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

export function quoteText(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

/** Removes the quotes or brackets around a token, if it has any. */
export function unquoted(token: string): string {
  const mark = token.charAt(0);
  if (mark === '[') return token.slice(1, -1);
  return /["'`]/.test(mark) ? token.slice(1, -1).replaceAll(mark + mark, mark) : token;
}

/** SQLite ignores the case of ASCII letters only. */
export const fold = (name: string): string => name.replaceAll(/[A-Z]/g, letter => letter.toLowerCase());
