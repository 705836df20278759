/** Checks an uploaded file's integrity on a runner before it becomes a database. */

import { encodeUtf8, ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_CORRUPT, SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import {
  describeIndexProblems,
  miscountedIndexOf,
  STRUCTURE_HEADING,
  VECTOR_INDEXES_SQL,
} from '../../../base/sql/index-counts.ts';
import type { SharedVersion } from '../../pages/index.ts';
import { FrameParser, RowsReader, valueType } from '../../../protocol/wire/index.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { LongReadExecutor } from '../runners/runner-read.ts';

/** Each leaked page counts as an error, and SQLite does not compare the entry counts once it reaches the limit. */
const MAX_ERRORS = 10_000;
/** SQLite can still use a database that has leaked free pages. */
const LEAKED_PAGE_ERROR = /never used$/;

/** `indexProblems` describes the indexes with a wrong entry count. Row-level errors, such as a failed CHECK, are harmless. */
type CheckCallback = (error: SqlError | undefined, indexProblems: readonly string[]) => void;
type RowsCallback = (error: SqlError | undefined, rows: readonly string[]) => void;

/** Calls back with SqlError if the file is corrupt or cannot be checked. For `wallMs`, see `ReadJob`. */
export function checkFileIntegrity(
  runners: LongReadExecutor,
  file: SharedVersion,
  wallMs: number,
  done: CheckCallback,
): void {
  const query = (sql: string, then: RowsCallback): void => queryFile(runners, file, wallMs, sql, then);
  const checked: RowsCallback = (error, findings) => {
    const corruption = error ?? firstCorruption(findings);
    if (corruption !== undefined) return done(corruption, []);
    const miscounted = findings.flatMap(finding => miscountedIndexOf(finding) ?? []);
    return query(VECTOR_INDEXES_SQL, (failure, names) => done(failure, describeIndexProblems(miscounted, names)));
  };
  // SQLite checks the structure, then the rows. The row check can fail on a healthy file, as when a virtual column
  // reads malformed JSON. That failure discards all findings, so retry with a limit of one error.
  query(`PRAGMA quick_check(${MAX_ERRORS})`, (error, findings) => {
    if (error?.code !== SQLITE_ERROR) return checked(error, findings);
    return query('PRAGMA quick_check(1)', (first, rows) =>
      checked(first?.code === SQLITE_ERROR ? undefined : first, rows),
    );
  });
}

function queryFile(
  runners: LongReadExecutor,
  file: SharedVersion,
  wallMs: number,
  sql: string,
  done: RowsCallback,
): void {
  const text = { sql: encodeUtf8(sql), key: '', strictNames: false };
  const job = { ...text, parameters: undefined, form: undefined, storedValues: false, wallMs, checksFile: true };
  const rows = new ByteWriter();
  let error: SqlError | undefined;
  let findings: string[] = [];
  let isOver = false;
  let isReleased = false;
  // The caller may reuse the pages only after the runner has stopped reading them.
  const settle = (): void => {
    if (isOver && isReleased) done(error, findings);
  };
  const release = (): void => {
    if (isReleased) return;
    isReleased = true;
    settle();
  };
  const result = runners.start(job, { shared: () => file, release });
  const next = (): void => {
    try {
      if (!result.fill(rows)) return result.whenCanFill(next);
      findings = [...findingsOf(rows.written())];
    } catch (failure) {
      if (!(failure instanceof SqlError)) throw failure;
      const what = (failure.code & 0xff) === SQLITE_CORRUPT ? 'is damaged' : 'cannot be checked';
      error = new SqlError(failure.code, `the file ${what}: ${failure.message}`);
    }
    isOver = true;
    settle();
    return result.close();
  };
  result.whenCanFill(next);
}

/** Yields the check's rows, which are encoded as client protocol messages. */
function* findingsOf(bytes: Uint8Array): Iterable<string> {
  const parser = new FrameParser(bytes.length);
  parser.push(bytes);
  for (let frame = parser.next(); frame !== undefined; frame = parser.next()) {
    const reader = new RowsReader(frame.body);
    reader.columnNames();
    for (let row = reader.row(); row !== undefined; row = reader.row()) {
      const [value] = row;
      if (value?.type === valueType.text) yield value.value;
    }
  }
}

function firstCorruption(findings: readonly string[]): SqlError | undefined {
  const lines = findings.find(finding => finding.startsWith(STRUCTURE_HEADING))?.split('\n');
  const problem = lines?.slice(1).find(line => !LEAKED_PAGE_ERROR.test(line));
  if (problem === undefined) return undefined;
  return new SqlError(
    SQLITE_CORRUPT,
    `the file is damaged: ${problem}. Use ".recover" in sqlite3 to salvage the readable data`,
  );
}
