export { diffRows } from './diff.ts';
export { PageHints } from './hints.ts';
export { LargeValue } from './large-values.ts';
export type { Column } from './layout.ts';
export type { Value } from './record.ts';
export { byPrimaryKey, fieldsOf, hasSameValues, valuesOf, type KeyedChange, type Row, type RowChange } from './rows.ts';
export { changedTables, EMPTY, readSchema, type Schema, type Table, type Version } from './schema.ts';
export { MalformedPageError, type PageNumbers, type PageView, type Paused } from './view.ts';
