/** Tracks and limits the clients' dedicated SQLite connections, for statements that cannot run on shared ones. */

import type { PageStore } from '../pages/index.ts';
import { SqlConnection } from '../sqlite/index.ts';
import type { ConnectionHolder, ConnectionSource, SessionEngine } from './session/interfaces.ts';

/** Once this many connections are open, opening another closes the oldest one that has no client state, if any. */
const MAX_IDLE_CONNECTIONS = 256;

export class DedicatedConnections implements ConnectionSource {
  readonly #engine: Pick<SessionEngine, 'sqlite' | 'guard'>;
  /** The sessions that have opened a connection, the oldest first. */
  readonly #holders = new Set<ConnectionHolder>();

  constructor(engine: Pick<SessionEngine, 'sqlite' | 'guard'>) {
    this.#engine = engine;
  }

  get holders(): ReadonlySet<ConnectionHolder> {
    return this.#holders;
  }

  open(holder: ConnectionHolder, store: PageStore): SqlConnection {
    if (this.#holders.size >= MAX_IDLE_CONNECTIONS) this.#disposeOldestIdle();
    const connection = new SqlConnection(this.#engine.sqlite, store, 'session');
    try {
      connection.useJournalFiles();
    } catch (error) {
      this.close(connection);
      throw error;
    }
    this.#holders.add(holder);
    return connection;
  }

  close(connection: SqlConnection): void {
    if (connection.sqlite.broken === undefined) this.#engine.guard(() => connection.close());
  }

  disposeIdle(): void {
    for (const holder of this.#holders) {
      if (!holder.isDisposable) continue;
      this.#holders.delete(holder);
      holder.dispose();
    }
  }

  holderClosed(holder: ConnectionHolder): void {
    this.#holders.delete(holder);
  }

  /** Forgets all connections, because their SQLite instance is broken. */
  clear(): void {
    this.#holders.clear();
  }

  #disposeOldestIdle(): void {
    for (const holder of this.#holders) {
      if (!holder.hasConnection) {
        this.#holders.delete(holder);
      } else if (holder.isDisposable) {
        this.#holders.delete(holder);
        holder.dispose();
        return;
      }
    }
  }
}
