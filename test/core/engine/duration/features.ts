/** The schema, and the statements that programs draw from, grouped into features. */

import { MIB } from '../../../../src/base/lib/bytes.ts';
import type { SeededRandom } from '../../../../src/base/lib/random.ts';
import { PORTABLE_SETTINGS, setPragma, STORED_SETTINGS, usePragma } from './pragmas.ts';
import { control, read, write, type Statement } from './program.ts';

const series = (count: number): string =>
  `WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < ${count})`;

/** A true condition. It takes enough instructions for a gradual delay to exceed `maxStepMs`. */
export const WORK = '(SELECT n FROM work)';
const OVERFLOW = 'abs(-9223372036854775807 - sign(i))';
/** The statistics decide which index this query uses, and thus which rows it returns. */
const NEXT_JOBS = 'SELECT id FROM job WHERE queue = 0 AND state = 0 LIMIT 2';
export const DEMOTE_NEXT_JOBS: Statement = write(`UPDATE job SET priority = priority - 1 WHERE id IN (${NEXT_JOBS})`);
export const SWAP_SELECTIVITY: Statement = write('UPDATE job SET state = queue, queue = state');
const LARGE_VALUE = new Uint8Array(6 * MIB);

export const TABLES: readonly string[] = ['item', 'child', 'log', 'pair', 'job', 'document', 'copy'];

export const SCHEMA: string = `
  CREATE VIEW work AS ${series(100)} SELECT max(i) AS n FROM s;
  CREATE TABLE item (id INTEGER PRIMARY KEY, value CHECK (value <> 'invalid'));
  CREATE TABLE child (parent REFERENCES item ON DELETE CASCADE, late REFERENCES item DEFERRABLE INITIALLY DEFERRED);
  CREATE TABLE log (id INTEGER PRIMARY KEY AUTOINCREMENT, entry);
  CREATE TABLE pair (key PRIMARY KEY, value) WITHOUT ROWID;
  CREATE VIRTUAL TABLE document USING fts5 (body);
  CREATE TABLE job (id INTEGER PRIMARY KEY, queue, state, priority);
  CREATE INDEX by_queue ON job (queue, id);
  CREATE INDEX by_state ON job (state, priority);
  ${series(20)} INSERT INTO item SELECT i, i FROM s;
  ${series(200)} INSERT INTO job SELECT i, iif(i <= 30, 0, i), 0, -i FROM s`;

export const FIRST_WRITE: Statement = write("INSERT INTO log (entry) VALUES ('first')");
export const REANALYZE: readonly Statement[] = [SWAP_SELECTIVITY, write('ANALYZE')];

/** More than 16 MiB of parameters. */
export const BULK_LOAD: readonly Statement[] = Array.from({ length: 3 }, () => ({
  ...write('INSERT INTO log (entry) VALUES (length(?))'),
  values: [LARGE_VALUE],
}));

const TEMPORARY_OBJECTS = [
  ['TABLE', 'scratch', 'AS SELECT id FROM item'],
  ['VIEW', 'pair', 'AS SELECT 1 AS key, 2 AS value'],
  ['TRIGGER', 'watch', 'AFTER INSERT ON item BEGIN INSERT INTO log (entry) VALUES (new.id); END'],
] as const;

export const DROP_TEMPORARY: readonly Statement[] = TEMPORARY_OBJECTS.map(([type, name]) => ({
  ...write(`DROP ${type} IF EXISTS temp.${name}`),
  drops: name,
}));

export const DETACH: Statement = { ...control('DETACH side'), drops: 'side' };

interface Context {
  readonly random: SeededRandom;
  readonly pragmaNames: readonly string[];
  /** A key that may or may not exist. */
  readonly id: number;
}

/** Returns alternatives, each of which is a statement or a sequence. */
export type Feature = (context: Context) => (Statement | readonly Statement[])[];

export const basics: Feature = ({ id }) => [
  read(`SELECT id, item.value FROM item WHERE ${WORK} LIMIT 5`),
  read(`SELECT count(*), ${WORK} FROM log`),
  { ...read(`SELECT * FROM item WHERE value LIKE ? AND ${WORK}`), values: ['V%'] },
  { ...write(`INSERT INTO item (value) SELECT ? WHERE ${WORK}`), values: [`v${id}`] },
  write(`INSERT INTO log (entry) VALUES (${id})`),
  write(`UPDATE item SET value = value || 'u' WHERE id > ${id} AND ${WORK} RETURNING *`),
  write(`DELETE FROM item WHERE id IN (SELECT id FROM item LIMIT 1) AND ${WORK}`),
];

export const statistics: Feature = () => [
  read(NEXT_JOBS),
  write(`DELETE FROM job WHERE id IN (${NEXT_JOBS})`),
  [read(NEXT_JOBS), DEMOTE_NEXT_JOBS],
];

const analyze: Feature = context => [
  ...statistics(context),
  REANALYZE,
  write('ANALYZE job'),
  [control('SAVEPOINT trial'), ...REANALYZE, control('ROLLBACK TO trial'), control('RELEASE trial')],
];

export const vacuum: Feature = ({ random }) => [
  [setPragma(random, 'auto_vacuum'), write('VACUUM'), control('PRAGMA auto_vacuum')],
  [setPragma(random, 'auto_vacuum'), FIRST_WRITE, write('VACUUM')],
  random.pick([setPragma(random, 'auto_vacuum'), write('VACUUM')]),
  [
    write('REPLACE INTO pair VALUES (0, zeroblob(90000))'),
    write('DELETE FROM pair WHERE key = 0'),
    write('PRAGMA incremental_vacuum'),
    control('PRAGMA freelist_count'),
  ],
];

export const LARGE_RESULT: Statement = {
  ...read(`${series(250)} SELECT i, zeroblob(10000) FROM s WHERE i <= 120`),
  rowsAboveMib: 120,
};

const largeResults: Feature = () => [
  [FIRST_WRITE, LARGE_RESULT],
  { ...read(`${series(250)} SELECT iif(i <= 120, zeroblob(10000), ${OVERFLOW}) FROM s`), rowsAboveMib: 110 },
  read(`SELECT zeroblob(100000), count(*), ${WORK} FROM item`),
];

const errors: Feature = ({ random, id }) => [
  read(`${series(90)} SELECT iif(i < 80, i, ${OVERFLOW}) FROM s`),
  read('SELECT * FROM missing'),
  write(`INSERT INTO item (value) SELECT 'invalid' WHERE ${WORK}`),
  write(
    `INSERT OR ${random.pick(['FAIL', 'ABORT', 'ROLLBACK', 'IGNORE'])} INTO item VALUES (NULL, 0), (${id}, ${WORK})`,
  ),
  write(`${series(90)} INSERT INTO log (entry) SELECT iif(i < 80, i, ${OVERFLOW}) FROM s WHERE i % 10 = 0`),
];

const savepoints: Feature = context => {
  const name = context.random.pick(['a', 'b']);
  const body = [context.random.pick(basics(context))].flat();
  const [open, rollBack, release] = ['SAVEPOINT', 'ROLLBACK TO', 'RELEASE'].map(verb => control(`${verb} ${name}`));
  return [open!, rollBack!, release!, [open!, ...body, rollBack!, release!]];
};

const triggers: Feature = () => [
  write('CREATE TRIGGER audit AFTER UPDATE ON item BEGIN INSERT INTO log (entry) VALUES (new.value); END'),
  write('CREATE TRIGGER chain AFTER INSERT ON log WHEN new.id % 4 BEGIN INSERT INTO log (entry) VALUES (0); END'),
  write("CREATE TRIGGER veto AFTER DELETE ON item WHEN old.id % 2 BEGIN SELECT RAISE(ROLLBACK, 'veto'); END"),
  write('DROP TRIGGER IF EXISTS veto'),
];

const foreignKeys: Feature = ({ random, id }) => [
  setPragma(random, 'foreign_keys'),
  setPragma(random, 'defer_foreign_keys'),
  write(`INSERT INTO child (${random.pick(['parent', 'late'])}) SELECT ${id} WHERE ${WORK}`),
  write(`DELETE FROM item WHERE id % 5 = ${id % 5} AND ${WORK}`),
];

const fullText: Feature = ({ id }) => [
  write(`INSERT INTO document SELECT 'word ' || value FROM item WHERE id < ${id} AND ${WORK}`),
  write(`DELETE FROM document WHERE rowid = ${id}`),
  write("INSERT INTO document (document) VALUES ('optimize')"),
  read(`SELECT rowid, body FROM document('word') WHERE ${WORK} ORDER BY rank LIMIT 3`),
];

const tables: Feature = ({ random, id }) => [
  write(`INSERT INTO pair VALUES (${id % 4}, ${WORK}) ON CONFLICT DO UPDATE SET value = value + 1`),
  write(`CREATE TABLE copy AS SELECT * FROM item WHERE ${WORK}`),
  write('DROP TABLE IF EXISTS copy'),
  write('CREATE INDEX IF NOT EXISTS by_value ON item (value)'),
  write(`ALTER TABLE log ADD COLUMN extra${id} DEFAULT 1`),
  [write('ALTER TABLE item RENAME TO renamed'), write('ALTER TABLE renamed RENAME TO item')],
  write(`DELETE FROM ${random.pick(['log', 'pair', 'child'])}`),
];

const counters: Feature = () => [
  read(`SELECT last_insert_rowid(), changes(), total_changes(), ${WORK}`),
  write(`INSERT INTO log (entry) SELECT last_insert_rowid() || ' ' || changes() WHERE ${WORK}`),
];

export const temporaryObjects: Feature = ({ random }) => {
  const [type, name, definition] = random.pick(TEMPORARY_OBJECTS);
  const create = { ...write(`CREATE TEMP ${type} ${name} ${definition}`), creates: name };
  const use = write(`INSERT INTO item (value) SELECT count(*) FROM ${type === 'TRIGGER' ? 'log' : name} WHERE ${WORK}`);
  const drop = DROP_TEMPORARY.find(({ drops }) => drops === name)!;
  return [[create, use, drop], [create, drop], create, use, drop];
};

export const attachments: Feature = () => {
  const attach = { ...control("ATTACH '' AS side"), creates: 'side' };
  const use = [write('CREATE TABLE side.note AS SELECT id FROM item'), read(`SELECT count(*), ${WORK} FROM note`)];
  return [[attach, DETACH], [attach, ...use, DETACH], DETACH];
};

const portablePragmas: Feature = ({ random }) => [
  setPragma(random, random.pick(PORTABLE_SETTINGS)),
  usePragma(random, random.pick([...PORTABLE_SETTINGS, ...STORED_SETTINGS])),
];

const allPragmas: Feature = ({ random, pragmaNames }) => [
  Array.from({ length: 3 }, () => usePragma(random, random.pick(pragmaNames))),
];

const introspection: Feature = ({ random }) => [
  { ...read(`SELECT count(*) > 0, ${WORK} FROM sqlite_stmt`), binds: 'statement' },
  read(`SELECT name, ${WORK} FROM pragma_table_info('log')`),
  usePragma(random, 'optimize'),
];

export const OPTIONAL_FEATURES: readonly Feature[] = [
  statistics,
  analyze,
  vacuum,
  largeResults,
  errors,
  savepoints,
  triggers,
  foreignKeys,
  fullText,
  tables,
  counters,
  temporaryObjects,
  attachments,
  portablePragmas,
  allPragmas,
  introspection,
];
