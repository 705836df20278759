/**
 * Runs the reads of a client in the client's own thread, on the pages of a node in this process (`near`). The rows leave
 * as the same messages that the node would send, so that the client cannot tell the difference.
 */

import { Writer } from '../../lib/bytes.ts';
import type { ParameterTuple } from '../../protocol/client/index.ts';
import { FACT_CHECK, FACT_LONG, SqliteError, type Connection, type Statement } from '../../sqlite/index.ts';
import { bindParameters } from '../rows/bind.ts';
import { Cursor } from '../rows/cursor.ts';
import { maxValueOf, readAtOnce } from '../rows/quick-read.ts';
import { RowEncoder } from '../rows/row-encoder.ts';
import { compile } from '../text/compile.ts';
import { hasStatement, sqlText, type SqlText } from '../text/sql-text.ts';
import { StatementCache } from '../text/statement-cache.ts';

/** Longer reads run on the node. */
const MAX_MS = 10;
/** Any other number than that: then time in which this thread has no processor does not count (`Sqlite.limited`). */
const MAX_STEP_MS = 2 * MAX_MS;
/** The buffer for rows is kept up to this size. */
const KEPT_BYTES = 1024 * 1024;
/** The node runs statements with larger rows. */
const MAX_ROW_BYTES = 1024 * 1024;

/** A database that this thread reads by itself (`InProcessReplica`). */
interface Copy {
  read<T>(work: (connection: Connection) => T): T | undefined;
  close(): void;
}

/** Undefined in place of a statement: only the node can run the text, because it is no quick read, or has an error. */
interface Known {
  readonly read?: { readonly statement: Statement; readonly encoder: RowEncoder; readonly maxValueBytes: number };
}

export class LocalReader {
  readonly #copy: Copy;
  readonly #writer = new Writer();
  #connection: Connection | undefined = undefined;
  #texts = new StatementCache<Known>(finalize);

  constructor(copy: Copy) {
    this.#copy = copy;
  }

  /**
   * Returns the messages with the rows of a statement, which are valid until the next call. Returns undefined if the node
   * must run it.
   */
  query(sql: Uint8Array, strictNames: boolean, parameters: ParameterTuple): Uint8Array | undefined {
    const text = sqlText(sql, strictNames);
    if (!this.#texts.accepts(text.key)) return undefined;
    const run = (): 'done' | 'new' | 'elsewhere' | undefined =>
      this.#copy.read(connection => this.#run(connection, text.key, parameters));
    try {
      let outcome = run();
      if (outcome === 'new') {
        const known = this.#compile(text);
        if (known === undefined) return undefined;
        this.#texts.set(text.key, known);
        outcome = run();
      }
      return outcome === 'done' ? this.#writer.written() : undefined;
    } catch (error) {
      // The node finds the same error, and reports it as always.
      if (error instanceof SqliteError) return undefined;
      throw error;
    }
  }

  /** Writes the rows of a text, if its statement is known. Throws SqliteError. */
  #run(connection: Connection, key: string, parameters: ParameterTuple): 'done' | 'new' | 'elsewhere' {
    if (connection !== this.#connection) {
      this.#connection = connection;
      this.#texts = new StatementCache<Known>(finalize);
    }
    const known = this.#texts.get(key, connection.file.schemaCookie);
    if (known === undefined) return 'new';
    const { read } = known;
    if (read === undefined) return 'elsewhere';
    const { statement, encoder, maxValueBytes } = read;
    const writer = this.#writer;
    if (writer.bytes.length > KEPT_BYTES) writer.renew();
    writer.clear();
    try {
      bindParameters(statement, { parameters, form: undefined, mode: 'query' });
      const cursor = new Cursor(statement, encoder, MAX_STEP_MS, true);
      return readAtOnce(cursor, writer, { maxMs: MAX_MS, maxValueBytes }) ? 'done' : 'elsewhere';
    } finally {
      if (connection.sqlite.broken === undefined) {
        statement.reset();
        statement.clearBindings();
      }
    }
  }

  /**
   * Compiles a text in a read of its own. What a read finds out about a statement is right only if commits have not
   * replaced the schema meanwhile. Then returns undefined.
   */
  #compile(text: SqlText): Known | undefined {
    let statement: Statement | undefined;
    try {
      const known = this.#copy.read((connection): Known => {
        statement?.finalize();
        const compiled = compile(connection, text, 0, true);
        ({ statement } = compiled);
        if (statement === undefined || hasStatement(text.sql, compiled.tail)) return {};
        const isLong = (statement.facts & (FACT_LONG | FACT_CHECK)) !== 0;
        if (!statement.isReadOnly || isLong || statement.columnCount === 0) return {};
        const encoder = new RowEncoder(statement, MAX_ROW_BYTES);
        return { read: { statement, encoder, maxValueBytes: maxValueOf(statement) } };
      });
      if (known?.read === undefined) statement?.finalize();
      return known;
    } catch (error) {
      if (error instanceof SqliteError) return {};
      throw error;
    }
  }

  close(): void {
    this.#copy.close();
  }
}

function finalize({ read }: Known): void {
  read?.statement.finalize();
}
