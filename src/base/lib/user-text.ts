/** Parses values that users have typed or pasted into files and variables. */

/** A line of a file that has one value per line. */
export interface TextLine {
  readonly text: string;
  /** The 1-based line number. */
  readonly line: number;
}

/** Parses a file with one value per line, such as tokens. Skips surrounding whitespace, empty lines and # comments. */
export function parseValueLines(text: string): TextLine[] {
  return text
    .split(/\r\n|\n|\r/)
    .map((line, index) => ({ text: line.replace(/(?:^|\s)\s*#.*$/, '').trim(), line: index + 1 }))
    .filter(line => line.text !== '');
}

/** Strips surrounding whitespace and one pair of quotes, which users and `docker --env-file` often leave in. */
export function withoutQuotes(text: string): string {
  const value = text.trim();
  const [, quoted = value] = /^(?=(?:"[^"]*"|'[^']*'|“[^”]*”|‘[^’]*’)$).(.*).$/s.exec(value) ?? [];
  return quoted.trim();
}
