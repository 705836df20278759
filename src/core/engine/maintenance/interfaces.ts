/** The members of `Engine` that the background work uses. */

import type { ClosableDatabase, EngineBase, VersionHolder } from '../database/interfaces.ts';
import type { ConnectionSource } from '../session/interfaces.ts';

export interface HeapEngine extends EngineBase {
  readonly streams: ReadonlySet<VersionHolder>;
  readonly connections: ConnectionSource;
}

export interface MaintenanceEngine extends HeapEngine {
  readonly databases: ReadonlyMap<string, ClosableDatabase>;
  /** Makes a database dormant if it is unused and all its pages are in the page file. */
  makeDormant(database: ClosableDatabase): void;
  /** Creates a new SQLite instance, and switches to it if `mayReplace` returns true. */
  replaceSqlite(mayReplace: () => boolean): void;
}
