/** Tables as aligned text and as Markdown. */

/** The first row has the headings. */
export type Table = readonly (readonly string[])[];

export const number = (value: number): string =>
  Number.isNaN(value) ? '' : value.toLocaleString('en-US', { maximumFractionDigits: value < 100 ? 1 : 0 });

export function textTable(table: Table): string[] {
  const widths = table[0]!.map((_, column) => Math.max(...table.map(line => line[column]!.length)));
  return table.map(line =>
    line.map((cell, column) => (column === 0 ? cell.padEnd(widths[0]!) : cell.padStart(widths[column]!))).join('  '),
  );
}

export function markdownTable([headings, ...lines]: Table): string[] {
  const row = (values: readonly string[]): string => `| ${values.join(' | ')} |`;
  return [row(headings!), row(headings!.map((_, column) => (column === 0 ? '---' : '--:'))), ...lines.map(row)];
}

export function withoutEmptyColumns(table: Table): Table {
  const isUsed = table[0]!.map((_, column) => table.slice(1).some(line => line[column] !== ''));
  return table.map(line => line.filter((_, column) => isUsed[column]));
}
