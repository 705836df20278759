/** Splits a dot-command into words. */

/** The C escape sequences that sqlite3 accepts inside double quotes. */
const ESCAPES: Readonly<Record<string, string>> = { a: '\x07', b: '\b', t: '\t', n: '\n', v: '\v', f: '\f', r: '\r' };

/** Returns the words of a command. They are separated by spaces, and can be quoted. */
export function splitWords(line: string): string[] {
  return [...line.matchAll(/'((?:[^']|'')*)'|"((?:[^"\\]|\\.)*)"|(\S+)/g)].map(
    ([, single, double, bare]) =>
      single?.replaceAll("''", "'") ?? (double === undefined ? bare! : decodeEscapes(double)),
  );
}

function decodeEscapes(text: string): string {
  return text.replaceAll(
    /\\(?:x([\da-f]{1,2})|([0-7]{1,3})|(.))/gi,
    (_all, hex?: string, octal?: string, letter = '') => {
      if (hex !== undefined) return String.fromCodePoint(Number.parseInt(hex, 16));
      if (octal !== undefined) return String.fromCodePoint(Number.parseInt(octal, 8) & 0xff);
      return ESCAPES[letter] ?? letter;
    },
  );
}
