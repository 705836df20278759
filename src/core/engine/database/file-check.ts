/** Checks an uploaded file's integrity on a runner before it becomes a database. */

import { encodeUtf8, ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_CORRUPT, SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import type { SharedVersion } from '../../pages/index.ts';
import { FrameParser, RowsReader, valueType } from '../../../protocol/wire/index.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { DoneCallback } from '../interfaces.ts';
import type { LongReadExecutor } from '../runners/runner-read.ts';

const MAX_ERRORS = 20;
/** The heading that SQLite puts above structural errors. Row-level errors, such as a failed CHECK, are harmless. */
const STRUCTURE_HEADING = '*** in database main ***';
/** SQLite can still use a database that has leaked free pages. */
const LEAKED_PAGE_ERROR = /never used$/;

/** Calls back with SqlError if the file is corrupt or cannot be checked. For `wallMs`, see `ReadJob`. */
export function checkFileIntegrity(
  runners: LongReadExecutor,
  file: SharedVersion,
  wallMs: number,
  done: DoneCallback,
): void {
  // SQLite checks the structure, then the rows. The row check can fail on a healthy file, as when a virtual column
  // reads malformed JSON. That failure discards all findings, so retry with a limit of one error.
  quickCheck(runners, file, wallMs, MAX_ERRORS, error => {
    if (error?.code !== SQLITE_ERROR) return done(error);
    return quickCheck(runners, file, wallMs, 1, first => done(first?.code === SQLITE_ERROR ? undefined : first));
  });
}

function quickCheck(
  runners: LongReadExecutor,
  file: SharedVersion,
  wallMs: number,
  maxErrors: number,
  done: DoneCallback,
): void {
  const text = { sql: encodeUtf8(`PRAGMA quick_check(${maxErrors})`), key: '', strictNames: false };
  const job = { ...text, parameters: undefined, form: undefined, storedValues: false, wallMs, checksFile: true };
  const rows = new ByteWriter();
  let error: SqlError | undefined;
  let isOver = false;
  let isReleased = false;
  // The caller may reuse the pages only after the runner has stopped reading them.
  const settle = (): void => {
    if (isOver && isReleased) done(error);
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
      error = firstCorruption(rows.written());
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

/** Returns the first corruption error in the check's rows, which are encoded as client protocol messages. */
function firstCorruption(bytes: Uint8Array): SqlError | undefined {
  const parser = new FrameParser(bytes.length);
  parser.push(bytes);
  for (let frame = parser.next(); frame !== undefined; frame = parser.next()) {
    const reader = new RowsReader(frame.body);
    reader.columnNames();
    for (let row = reader.row(); row !== undefined; row = reader.row()) {
      const [value] = row;
      const [first, ...lines] = value?.type === valueType.text ? value.value.split('\n') : [];
      const problem = first === STRUCTURE_HEADING ? lines.find(line => !LEAKED_PAGE_ERROR.test(line)) : undefined;
      if (problem === undefined) continue;
      return new SqlError(
        SQLITE_CORRUPT,
        `the file is damaged: ${problem}. Use ".recover" in sqlite3 to salvage the readable data`,
      );
    }
  }
  return undefined;
}
