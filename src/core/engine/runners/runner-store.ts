/** The private page store and the SQLite connection that a write runner creates for each write. */

import type { ThreadHost } from '../../../base/host/types.ts';
import { attachPool, PageStore, spaceUsage } from '../../pages/index.ts';
import {
  SqlConnection,
  STMT_DELETE_DATABASE,
  STMT_SETTING,
  STMT_LEAVES_STATE,
  STMT_THREAD_LOCAL,
} from '../../sqlite/index.ts';
import type { Sqlite, SqlStatement } from '../../sqlite/index.ts';
import type { WriteBase, WriteResult } from './write-messages.ts';

export class RunnerStore {
  readonly #store: PageStore;
  #connection: SqlConnection | undefined = undefined;

  /** `spare` holds reusable buffers for changed pages. `close` puts them back for the next write. */
  constructor(start: WriteBase, host: ThreadHost, spare: Uint8Array[]) {
    const pool = attachPool(start.version, host.blockingFile, spare, start.claim);
    pool.databasePages = start.otherDatabasePages;
    pool.limits = start.limits;
    this.#store = new PageStore(pool, start.version);
    this.#store.mayShrink = start.mayShrink;
    this.#store.quota = () => start.quota;
  }

  /** Opens a connection that may write to the private store. Throws SqlError. */
  connect(sqlite: Sqlite): SqlConnection {
    const connection = (this.#connection = new SqlConnection(sqlite, this.#store, 'session'));
    connection.selectVersion('newest');
    connection.useJournalFiles();
    connection.file.hasWritePermit = true;
    return connection;
  }

  /** Closes the connection, which rolls back any open transaction. With `wantsChanges`, returns the committed changes, if any. */
  close(wantsChanges: boolean): WriteResult['changed'] {
    const connection = this.#connection;
    const hasChanged = wantsChanges && connection !== undefined && connection.file.published > 0;
    connection?.close();
    const store = this.#store;
    const usage = spaceUsage(store.size, store.firstPage(store.newest), connection?.file.onlyDeletes);
    const changed = hasChanged ? { ...store.exportBatch(), usage } : undefined;
    store.pool.slabs.clear();
    return changed;
  }
}

/** Whether a statement leaves state on its connection that is not in `SqlConnection.flags`, describes that connection, or deletes the database. */
export function needsDedicatedConnection({ sqlFlags }: SqlStatement): boolean {
  return (
    (sqlFlags & (STMT_DELETE_DATABASE | STMT_THREAD_LOCAL)) !== 0 ||
    (sqlFlags & (STMT_LEAVES_STATE | STMT_SETTING)) === STMT_LEAVES_STATE
  );
}
