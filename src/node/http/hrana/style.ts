/** The JSON in which Hrana encodes results. */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { delimiters, jsonBeforeRows, type RowStyle, type ValueStyle } from '../../../core/engine/index.ts';

const VALUE_STYLE: ValueStyle = {
  integer: delimiters('{"type":"integer","value":"', '"}'),
  largeInteger: delimiters('{"type":"integer","value":"', '"}'),
  float: delimiters('{"type":"float","value":', '}'),
  text: delimiters('{"type":"text","value":', '}'),
  blob: delimiters('{"type":"blob","base64":"', '"}'),
  null: encodeUtf8('{"type":"null"}'),
  isUnpadded: true,
};
/** Hrana 3 sends an infinite REAL as NULL, because the Go and Rust clients cannot parse `1e999` and would fail the response. */
const VALUE_STYLE_V3: ValueStyle = { ...VALUE_STYLE, infinite: VALUE_STYLE.null };

/** The columns and rows of a StmtResult. */
const RESULT_STYLE: RowStyle = {
  values: VALUE_STYLE,
  head: ['"cols":', { columns: 'all' }, ',"rows":['],
  beforeRow: encodeUtf8('['),
  afterRow: encodeUtf8(']'),
  betweenRows: encodeUtf8(','),
  end: ']',
};
const RESULT_STYLE_V3: RowStyle = { ...RESULT_STYLE, values: VALUE_STYLE_V3 };

export const resultStyle = (version: number): RowStyle => (version < 3 ? RESULT_STYLE : RESULT_STYLE_V3);
export const RESULT_WITHOUT_ROWS: RowStyle = { ...RESULT_STYLE, isWithoutRows: true };
/** The columns and rows of a StmtResult for a statement that has none. */
export const NO_COLUMNS: string = jsonBeforeRows(RESULT_STYLE, []) + RESULT_STYLE.end;

/** The entries of a cursor, one per line. Cursors exist from version 3 on. */
export const cursorStyle = (step: number): RowStyle => ({
  values: VALUE_STYLE_V3,
  head: [`{"type":"step_begin","step":${step},"cols":`, { columns: 'all' }, '}\n'],
  beforeRow: encodeUtf8('{"type":"row","row":['),
  afterRow: encodeUtf8(']}\n'),
  betweenRows: encodeUtf8(''),
  end: '',
});
