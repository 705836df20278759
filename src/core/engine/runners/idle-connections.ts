/** The connections that a read runner keeps between reads, for their parsed schemas (design rules, "Connections of read runners"). */

import { EMPTY_STORED_VERSION, PagePool, PinnedPages, type SqlitePages } from '../../pages/index.ts';
import { catchSqlError, LOCK_NONE, SqlError, type SqlConnection, type Sqlite } from '../../sqlite/index.ts';
import type { ReadStart } from './read-messages.ts';

/** As many as the main thread keeps databases open by default. */
const MAX_CONNECTIONS = 256;
/** Connections are kept only while all connections together use less than this fraction of SQLite's heap limit. */
const HEAP_FRACTION = 1 / 16;

/** Replaces the version of an idle connection, so that its page list and read buffers can be freed. */
const NO_PAGES = new PinnedPages(new PagePool(), {
  version: 0,
  size: 0,
  pages: new Int32Array(0),
  images: new Int32Array(0),
  memories: [],
  stored: EMPTY_STORED_VERSION,
  file: undefined,
});

/** Returns the key of the reads that can share a connection, or undefined if this read needs a new one. */
export function reuseKeyOf({ schemaKey, flags, recordsReads }: ReadStart): string | undefined {
  // A read set would miss the pages whose content a virtual table has cached.
  return schemaKey === undefined || recordsReads === true ? undefined : `${schemaKey} ${flags}`;
}

interface IdleRunnerConnection {
  readonly connection: SqlConnection;
  readonly databaseKey: string;
  /** The version of its last read. */
  readonly version: number;
}

export class IdleConnections {
  readonly #sqlite: Sqlite;
  readonly #maxBytes: number;
  /** The least recently used is first. */
  readonly #idle = new Map<string, IdleRunnerConnection>();

  constructor(sqlite: Sqlite) {
    this.#sqlite = sqlite;
    this.#maxBytes = sqlite.usedBytes + sqlite.limits.heapBytes * HEAP_FRACTION;
  }

  /** Removes a connection that fits the read, if there is one, and attaches it to the read's version. */
  take(read: ReadStart, pages: SqlitePages): SqlConnection | undefined {
    const key = reuseKeyOf(read);
    if (key === undefined) return undefined;
    const idle = this.#idle.get(key);
    if (idle === undefined) return undefined;
    const { connection, version } = idle;
    // When FTS5 reloads its options, it keeps those that the older version does not set, such as `rank`.
    if (connection.hasFullTextTables && read.version.version < version) {
      this.#close(key);
      return undefined;
    }
    this.#idle.delete(key);
    connection.file.store = pages;
    return connection;
  }

  /** Keeps or closes the connection of a read that has succeeded. Its statement must be finalized. */
  release(read: ReadStart, connection: SqlConnection): void {
    const key = reuseKeyOf(read);
    // A virtual table keeps its statements, so the next read could use random numbers without the authorizer noticing.
    const isReusable = !connection.usesRandom && connection.file.lockLevel === LOCK_NONE;
    if (key === undefined || !isReusable || this.#idle.has(key)) return connection.close();
    if (catchSqlError(() => connection.releaseMemory()) instanceof SqlError) return connection.close();
    connection.file.store = NO_PAGES;
    this.#idle.set(key, { connection, databaseKey: read.databaseKey, version: read.version.version });
    for (const oldest of this.#idle.keys()) {
      if (this.#idle.size <= MAX_CONNECTIONS && this.#sqlite.usedBytes <= this.#maxBytes) return;
      this.#close(oldest);
    }
  }

  closeDatabase(databaseKey: string): void {
    for (const [key, idle] of this.#idle) if (idle.databaseKey === databaseKey) this.#close(key);
  }

  #close(key: string): void {
    this.#idle.get(key)!.connection.close();
    this.#idle.delete(key);
  }
}
