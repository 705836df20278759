/**
 * Runs a client's reads in its own thread, on the pages of an embedded node (`src/core/in-process`). Rows are encoded as the
 * messages that the node would send, so the client handles both the same way.
 */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import type { ParameterTuple } from '../../../protocol/wire/index.ts';
import { STMT_INTEGRITY_CHECK, STMT_NEEDS_RUNNER, SqlError } from '../../sqlite/index.ts';
import type { SqlConnection, SqlStatement } from '../../sqlite/index.ts';
import { bindParameters } from '../rows/bind.ts';
import { RowCursor } from '../rows/cursor.ts';
import { maxValueBytesOf, tryReadOnMainThread } from './fast-read.ts';
import { RowEncoder } from '../rows/row-encoder.ts';
import { compile } from '../text/compile.ts';
import { hasStatement, toSqlSource, type SqlSource } from '../text/sql-text.ts';
import { LocalStatementCache } from './local-statement-cache.ts';

/** The time limit for a read in the client's thread. Slower reads run on the node. */
const MAX_READ_MS = 10;
/** Must differ from `MAX_READ_MS`, or `Sqlite.withTimeLimits` measures that limit in wall time, not CPU time. */
const MAX_STEP_MS = 2 * MAX_READ_MS;
/** The row buffer is reused unless it has grown beyond this size. */
const MAX_KEPT_BUFFER_BYTES = 1024 * 1024;
/** Statements with larger rows run on the node instead. */
const MAX_ROW_BYTES = 1024 * 1024;

/** A database that this thread reads in shared memory (`InProcessReplica`). */
interface ReadableReplica {
  /** Runs `work`, and retries it if a concurrent commit invalidates the read. Returns undefined if all attempts were invalidated. */
  read<T>(work: (connection: SqlConnection) => T): T | undefined;
  close(): void;
}

interface CachedRead {
  readonly connection: SqlConnection;
  readonly statement: SqlStatement | undefined;
  /** Undefined if only the node can run the SQL, because it is not a short read or does not compile. */
  readonly read?: { readonly encoder: RowEncoder; readonly maxValueBytes: number };
}

export class InProcessReader {
  readonly #replica: ReadableReplica;
  readonly #writer = new ByteWriter();
  readonly #statements = new LocalStatementCache<CachedRead>();

  constructor(replica: ReadableReplica) {
    this.#replica = replica;
  }

  /**
   * Returns a statement's rows as messages, which are valid until the next call. Returns undefined if the node must run the statement.
   */
  query(sql: Uint8Array, strictNames: boolean, parameters: ParameterTuple): Uint8Array | undefined {
    const text = toSqlSource(sql, strictNames);
    if (!this.#statements.isCacheable(text.key)) return undefined;
    try {
      const isDone = this.#replica.read(connection => this.#run(connection, text, parameters));
      return isDone === true ? this.#writer.written() : undefined;
    } catch (error) {
      // The node will hit the same error and report it in the usual way.
      if (error instanceof SqlError) return undefined;
      throw error;
    }
  }

  #statementFor(connection: SqlConnection, text: SqlSource): CachedRead {
    const cached = this.#statements.getFor(connection, text.key);
    if (cached !== undefined) return cached;
    const compiled = compileRead(connection, text);
    // A compilation that ran out of time may succeed later.
    if (compiled.statement !== undefined || !connection.sqlite.timedOut) this.#statements.set(text.key, compiled);
    return compiled;
  }

  /** Encodes the rows of a statement. Returns false if the node must run it. Throws SqlError. */
  #run(connection: SqlConnection, text: SqlSource, parameters: ParameterTuple): boolean {
    const { statement, read } = this.#statementFor(connection, text);
    if (statement === undefined || read === undefined) return false;
    const { encoder, maxValueBytes } = read;
    const writer = this.#writer;
    if (writer.bytes.length > MAX_KEPT_BUFFER_BYTES) writer.replaceBuffer();
    writer.clear();
    try {
      bindParameters(statement, { parameters, form: undefined, mode: 'query', timeZone: undefined });
      const cursor = new RowCursor(statement, encoder, MAX_STEP_MS, true);
      return tryReadOnMainThread(cursor, writer, { maxMs: MAX_READ_MS, maxValueBytes });
    } finally {
      if (connection.sqlite.broken === undefined) statement.finish(true);
    }
  }

  close(): void {
    this.#replica.close();
  }
}

function compileRead(connection: SqlConnection, text: SqlSource): CachedRead {
  let statement: SqlStatement | undefined;
  try {
    const compiled = compile(connection, text, 0, true);
    ({ statement } = compiled);
    const isSingle = statement !== undefined && !hasStatement(text.sql, compiled.tail);
    if (isSingle && isShortRead(statement!)) {
      const read = { encoder: new RowEncoder(statement!, MAX_ROW_BYTES), maxValueBytes: maxValueBytesOf(statement!) };
      return { connection, statement, read };
    }
  } catch (error) {
    if (!(error instanceof SqlError)) throw error;
  }
  statement?.finalize();
  return { connection, statement: undefined };
}

const isShortRead = ({ isReadOnly, sqlFlags, columnCount }: SqlStatement): boolean =>
  isReadOnly && (sqlFlags & (STMT_NEEDS_RUNNER | STMT_INTEGRITY_CHECK)) === 0 && columnCount > 0;
