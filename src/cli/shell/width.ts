/** Measures, wraps and pads text for a terminal. */

const PRINTABLE_ASCII = /^[\x20-\x7e]*$/;
const WIDE_CHARACTER =
  /[\u1100-\u115f\u2e80-\u303e\u3041-\u4dbf\u4e00-\ua4cf\ua960-\ua97f\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6\u{20000}-\u{3fffd}]|\p{Emoji_Presentation}|\ufe0f/u;
/** Combining marks, and characters that only change how others are displayed. */
const ZERO_WIDTH = /^[\p{Mark}\p{Default_Ignorable_Code_Point}]+$/u;

/** Created on demand, because every command loads this module. */
let segmenter: Intl.Segmenter | undefined;
const graphemesOf = (text: string): Intl.Segments => (segmenter ??= new Intl.Segmenter('en')).segment(text);

export function displayWidth(text: string): number {
  if (PRINTABLE_ASCII.test(text)) return text.length;
  let width = 0;
  for (const { segment } of graphemesOf(text)) {
    if (WIDE_CHARACTER.test(segment)) width += 2;
    else if (!ZERO_WIDTH.test(segment)) width += 1;
  }
  return width;
}

/** Wraps a line to `width`, breaking at spaces unless that would leave a line more than half empty. */
export function wrapText(text: string, width: number): string[] {
  if (displayWidth(text) <= width) return [text];
  const lines: string[] = [];
  let line = '';
  let used = 0;
  for (const { segment } of graphemesOf(text)) {
    const more = displayWidth(segment);
    if (used + more > width && line !== '') {
      const blank = segment === ' ' ? line.length : line.lastIndexOf(' ');
      const end = 2 * displayWidth(line.slice(0, Math.max(blank, 0))) >= width ? blank : line.length;
      lines.push(line.slice(0, end));
      line = line.slice(end).trimStart();
      used = displayWidth(line);
      if (line === '' && segment === ' ') continue;
    }
    line += segment;
    used += more;
  }
  return [...lines, line];
}

export function padStart(text: string, width: number): string {
  return ' '.repeat(Math.max(0, width - displayWidth(text))) + text;
}

export function padEnd(text: string, width: number): string {
  return text + ' '.repeat(Math.max(0, width - displayWidth(text)));
}

export function alignColumns(rows: readonly (readonly string[])[]): string[] {
  const widths: number[] = [];
  for (const row of rows) for (const [i, cell] of row.entries()) widths[i] = Math.max(widths[i] ?? 0, cell.length);
  return rows.map(row =>
    row
      .map((cell, i) => cell.padEnd(widths[i]!))
      .join('  ')
      .trimEnd(),
  );
}
