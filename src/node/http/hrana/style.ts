/** The JSON in which Hrana encodes results. */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { frame, headOf, type RowStyle, type ValueStyle } from '../../../core/engine/index.ts';

const VALUES: ValueStyle = {
  integer: frame('{"type":"integer","value":"', '"}'),
  largeInteger: frame('{"type":"integer","value":"', '"}'),
  float: frame('{"type":"float","value":', '}'),
  text: frame('{"type":"text","value":', '}'),
  blob: frame('{"type":"blob","base64":"', '"}'),
  null: encodeUtf8('{"type":"null"}'),
  isUnpadded: true,
};
/** Hrana 3 sends an infinite REAL as NULL, because the Go and Rust clients cannot parse `1e999` and would fail the response. */
const VALUES_3: ValueStyle = { ...VALUES, infinite: VALUES.null };

/** The columns and rows of a StmtResult. */
const RESULT: RowStyle = {
  values: VALUES,
  head: ['"cols":', { columns: 'all' }, ',"rows":['],
  beforeRow: encodeUtf8('['),
  afterRow: encodeUtf8(']'),
  betweenRows: encodeUtf8(','),
  end: ']',
};
const RESULT_3: RowStyle = { ...RESULT, values: VALUES_3 };

export const resultStyle = (version: number): RowStyle => (version < 3 ? RESULT : RESULT_3);
export const RESULT_WITHOUT_ROWS: RowStyle = { ...RESULT, isWithoutRows: true };
/** The columns and rows of a StmtResult for a statement that has none. */
export const NO_COLUMNS: string = headOf(RESULT, []) + RESULT.end;

/** The entries of a cursor, one per line. Cursors exist from version 3 on. */
export const cursorStyle = (step: number): RowStyle => ({
  values: VALUES_3,
  head: [`{"type":"step_begin","step":${step},"cols":`, { columns: 'all' }, '}\n'],
  beforeRow: encodeUtf8('{"type":"row","row":['),
  afterRow: encodeUtf8(']}\n'),
  betweenRows: encodeUtf8(''),
  end: '',
});
