/** Finds the separator and the header row of a CSV file from its first lines. */

import { DqliteError } from '../../base/lib/errors.ts';
import { csvRecords, SEPARATOR_LINE, type CsvOptions, type CsvRecord } from './csv.ts';
import { isEmptyField, nameKey, withoutTrailingEmpty } from './import-columns.ts';
import type { CsvColumn } from './import-values.ts';

const SEPARATOR_OPTIONS = { ',': '--csv', ';': '--separator ";"', '\t': '--tsv', '|': '--separator "|"' } as const;
const SAMPLE_LENGTH = 64 * 1024;
const SAMPLE_RECORDS = 100;

interface Layout {
  readonly separator: string;
  readonly trim?: boolean | undefined;
  /** Set if the column names have decided the layout. */
  readonly header?: CsvRecord;
  readonly hasTitles?: boolean;
}

/** Returns the complete records after `skip`, and whether the text is valid CSV up to its end. */
type Sampler = (
  separator: string,
  trim: boolean | undefined,
  mayBeTitles?: boolean,
) => Promise<{ records: CsvRecord[]; isValid: boolean }>;

/** `text` is all of `chunks`. `columns` is empty for a new table. Rejects with DqliteError USAGE. */
export async function findLayout(
  chunks: AsyncGenerator<string>,
  columns: readonly CsvColumn[],
  options: CsvOptions & { readonly skip: number; readonly header: boolean; readonly postgresql?: boolean | undefined },
): Promise<Layout & { readonly text: AsyncIterable<string> }> {
  const isByName = options.header && columns.length > 0;
  if (options.separator !== undefined && !isByName) return { separator: options.separator, text: chunks };
  let [head, isWhole] = ['', false];
  while (!isWhole && head.length < SAMPLE_LENGTH) {
    const { value = '', done = false } = await chunks.next();
    [head, isWhole] = [head + value, done];
  }
  const replay = async function* (rest: AsyncIterable<string> | undefined): AsyncGenerator<string> {
    yield head;
    if (rest !== undefined) yield* rest;
    else if (!isWhole) throw new RangeError('the sample ends inside a record');
  };
  const sample: Sampler = async (separator, trim, mayBeTitles) => {
    const all: CsvRecord[] = [];
    // Any line may turn out to be a title above the header, in which misplaced quotes do not matter.
    const skip = mayBeTitles ? Infinity : options.skip;
    let isValid = true;
    try {
      for await (const record of csvRecords(replay(undefined), { ...options, separator, trim, skip }))
        if (!record.fields.every(isEmptyField)) all.push(record);
    } catch (error) {
      isValid = !(error instanceof DqliteError);
    }
    // An import that resumes far into the file is judged by the rows that it skips.
    const records = all.filter(({ ordinal }) => ordinal > options.skip);
    return { records: (records.length > 0 || isByName ? records : all).slice(0, SAMPLE_RECORDS), isValid };
  };
  const given = options.separator ?? SEPARATOR_LINE.exec(head)?.[1];
  const separators = given === undefined ? Object.keys(SEPARATOR_OPTIONS) : [given];
  const trims = options.trim || options.postgresql ? [options.trim] : [false, true];
  const byName = isByName ? await layoutByNames(sample, separators, trims, columns) : undefined;
  const width = options.header ? 0 : columns.length;
  return { ...(byName ?? { separator: given ?? (await evenSeparator(sample, width)) }), text: replay(chunks) };
}

/** The header is the record that names the most columns. One name is too little evidence to skip the lines above it. */
async function layoutByNames(
  sample: Sampler,
  separators: readonly string[],
  trims: readonly (boolean | undefined)[],
  columns: readonly CsvColumn[],
): Promise<Layout | undefined> {
  const names = new Set(columns.map(({ name }) => nameKey(name)).filter(name => name !== ''));
  let [best, bestCount] = [undefined as Layout | undefined, 0];
  for (const trim of trims) {
    for (const separator of separators) {
      for (const [position, header] of (await sample(separator, trim, true)).records.entries()) {
        const count = names.intersection(new Set(header.fields.map(nameKey))).size;
        if (count > bestCount && (position === 0 || count >= Math.min(2, names.size)))
          [best, bestCount] = [{ separator, trim, header, hasTitles: position > 0 }, count];
      }
    }
  }
  return best;
}

/** `columnCount` is 0 if the first record decides it. */
async function evenSeparator(sample: Sampler, columnCount: number): Promise<string> {
  const candidates: { separator: string; option: string; line: number }[] = [];
  let [likeliest, mostSplit] = [',', 0];
  for (const [separator, option] of columnCount === 1 ? [] : Object.entries(SEPARATOR_OPTIONS)) {
    const { records, isValid } = await sample(separator, true);
    const width = Math.max(columnCount, withoutTrailingEmpty(records[0]?.fields ?? []).length);
    const fits = ({ fields }: CsvRecord): boolean => fields.length >= width && fields.slice(width).every(isEmptyField);
    const split = records.filter(({ fields }) => fields.length > 1).length;
    const isEven = isValid && width > 1 && split > 0 && records.every(fits);
    // Decimal commas split a file evenly by accident, so an irregular line must not rule out the real separator.
    const rivalsComma = candidates[0]?.separator === ',' && split > records.length / 2 && records[0]!.fields.length > 1;
    if (isEven || rivalsComma) candidates.push({ separator, option, line: records[0]!.line });
    if (split >= mostSplit && split > records.length / 2) [likeliest, mostSplit] = [separator, split];
  }
  // If no separator fits, the likeliest one gives the error that names the irregular line.
  if (candidates.length <= 1) return candidates[0]?.separator ?? likeliest;
  const listed = candidates.map(({ separator }) => JSON.stringify(separator)).join(' or ');
  throw new DqliteError('USAGE', `line ${candidates[0]!.line}: the separator could be ${listed}`, {
    hint: `use ${candidates.map(({ option }) => option).join(' or ')}`,
  });
}
