/**
 * Decides whether inserting rows can reproduce an FTS5 table, for `.dump` and for imports through SQL. An external-content index
 * holds whatever the application has put into it: possibly only some rows, different text, or stale entries. The check therefore
 * indexes the rows again in a temporary table and compares the two indexes.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import { fts5Arguments, fts5OptionOf } from '../../base/sql/virtual-table.ts';
import { SQLITE_CORRUPT, SQLITE_ERROR, SQLITE_READONLY } from '../../base/lib/sqlite-codes.ts';

/** A connection that may create temporary tables. */
export interface TextQueryConnection {
  exec(sql: string): Promise<void>;
  /** Runs a query whose columns are all text. */
  queryStrings(sql: string): Promise<string[][]>;
}

const VERIFICATION_TABLE = 'dqlite-node index';
const VERIFICATION_VOCAB_TABLE = 'temp."dqlite-node index terms"';
const STORED_VOCAB_TABLE = 'temp."dqlite-node stored terms"';
/** Batch sizes that keep each statement below the time limit for one step, and keep the temporary index small. */
const BATCH_ROWS = 250;
const OCCURRENCES_PER_BATCH = 50_000;
const CHECKSUM_MODULUS = 2_147_483_647;

/** Returns SQL to follow `FROM`: the table, and a WHERE clause that selects only the rows that are in its index. */
export function indexedRowsSql(name: string, sql: string): string {
  const mayBePartial = fts5OptionOf(sql, 'content') !== undefined && fts5OptionOf(sql, 'columnsize') !== '0';
  const isIndexed = `EXISTS (SELECT 1 FROM ${quoteName(`${name}_docsize`)} WHERE id = f.rowid)`;
  return `${quoteName(name)} AS f WHERE ${mayBePartial ? isIndexed : '1'}`;
}

/** Returns why inserting the rows from `indexedRowsSql` would not reproduce the table, or undefined if it would. */
export async function fts5CopyProblem(db: TextQueryConnection, name: string, sql: string): Promise<string | undefined> {
  const table = `the FTS5 table "${name}"`;
  const content = fts5OptionOf(sql, 'content');
  if (content === '') return `${table} is contentless`;
  if (fts5OptionOf(sql, 'locale') === '1') return `${table} stores locales`;
  if (content === undefined) return undefined;
  try {
    return (await indexMatchesContent(db, name, sql))
      ? undefined
      : `${table} indexes other text than its content table has`;
  } catch (error) {
    // For example, the content table is missing, or is a view that calls an application-defined function.
    const code = error instanceof DqliteError ? (error.sqliteCode ?? 0) & 0xff : 0;
    if (![SQLITE_ERROR, SQLITE_CORRUPT, SQLITE_READONLY].includes(code)) throw error;
    return `${table} cannot be compared with its content table`;
  } finally {
    for (const temporary of [STORED_VOCAB_TABLE, VERIFICATION_VOCAB_TABLE, `temp.${quoteName(VERIFICATION_TABLE)}`]) {
      await db.exec(`DROP TABLE IF EXISTS ${temporary}`);
    }
  }
}

async function indexMatchesContent(db: TextQueryConnection, name: string, sql: string): Promise<boolean> {
  const columns = (await db.queryStrings(`SELECT name FROM pragma_table_info(${quoteText(name)})`)).map(
    ([column]) => column!,
  );
  const list = ['rowid', ...columns.map(quoteName)].join(', ');
  const kept = fts5Arguments(sql).filter(({ option }) => option !== 'content' && option !== 'content_rowid');
  const verificationTable = quoteName(VERIFICATION_TABLE);
  await db.exec(
    `CREATE VIRTUAL TABLE temp.${verificationTable} USING fts5(${kept.map(({ text }) => text).join(', ')}, content='')`,
  );
  await db.exec(
    `CREATE VIRTUAL TABLE ${VERIFICATION_VOCAB_TABLE} USING fts5vocab(temp, ${quoteText(VERIFICATION_TABLE)}, instance)`,
  );
  await db.exec(`CREATE VIRTUAL TABLE ${STORED_VOCAB_TABLE} USING fts5vocab(main, ${quoteText(name)}, instance)`);
  let difference = await indexChecksum(db, STORED_VOCAB_TABLE, columns);
  for (let after = ''; ;) {
    const batch = `FROM ${indexedRowsSql(name, sql)} ${after} ORDER BY rowid LIMIT ${BATCH_ROWS}`;
    const last = (await db.queryStrings(`SELECT CAST(rowid AS TEXT) ${batch}`)).at(-1);
    if (last === undefined) return difference === 0n;
    await db.exec(`INSERT INTO temp.${verificationTable} (${list}) SELECT ${list} ${batch}`);
    difference -= await indexChecksum(db, VERIFICATION_VOCAB_TABLE, columns);
    await db.exec(`INSERT INTO temp.${verificationTable} (${verificationTable}) VALUES ('delete-all')`);
    after = `AND rowid > ${BigInt(last[0]!)}`;
  }
}

/** Returns a checksum that sums over all term occurrences, so the batches' checksums add up to the whole index's. */
async function indexChecksum(db: TextQueryConnection, vocabulary: string, columns: readonly string[]): Promise<bigint> {
  const termsOf = (rest: string): Promise<string[][]> =>
    db.queryStrings(
      `SELECT hex(term), CAST(${positionChecksumSql(columns)} AS TEXT)
       FROM (SELECT * FROM ${vocabulary} ${rest}) GROUP BY term ORDER BY term`,
    );
  let sum = 0n;
  for (let after = ''; ;) {
    const terms = await termsOf(`${after} ORDER BY term LIMIT ${OCCURRENCES_PER_BATCH}`);
    // The LIMIT can cut off occurrences of the last term, so read that term separately.
    const last = terms.pop();
    if (last === undefined) return sum;
    const text = `CAST(x'${last[0]}' AS TEXT)`;
    for (const [term, checksum] of [...terms, ...(await termsOf(`WHERE term = ${text}`))]) {
      sum += (BigInt(`0x1${term}`) % BigInt(CHECKSUM_MODULUS)) * BigInt(checksum!);
    }
    after = `WHERE term > ${text}`;
  }
}

/** Returns an SQL aggregate that hashes the term positions in an fts5vocab table of type `instance`. */
export function positionChecksumSql(columns: readonly string[]): string {
  const column = `CASE col ${columns.map((name, i) => `WHEN ${quoteText(name)} THEN ${i}`).join(' ')} ELSE 0 END`;
  const position = `((doc % ${CHECKSUM_MODULUS} * 48271 + coalesce(offset, 0) * 2053 + ${column} + 1) % ${CHECKSUM_MODULUS})`;
  return `sum(${position} * ${position} % ${CHECKSUM_MODULUS})`;
}
