export { TreeCursor } from './cursor.ts';
export { affinityOf } from './defaults.ts';
export { diffRows } from './diff.ts';
export { BtreeFile, isSameBytes, isSameCell, rowidOf, TreePage, type Cell } from './file.ts';
export { PageHints } from './hints.ts';
export { LargeValue } from './large-values.ts';
export { decodeRecord, valueOf, type FieldValue } from './record.ts';
export { byPrimaryKey, fieldsOf, hasSameValues, valuesOf, type DiffRow, type RowDelta } from './rows.ts';
export {
  changedTables,
  EMPTY_VERSION,
  readSchema,
  type DiffSchema,
  type DiffTable,
  type DiffVersion,
} from './schema.ts';
export { MalformedPageError, type PageNumbers, type PageView, type Pausable } from './view.ts';
