/**
 * The current epoch of each supervised application (design rules, "Fencing"). Each node keeps a parsed copy of the epochs
 * database, which it reloads after each commit to that database.
 */

import { EPOCHS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { formatEpoch, type LeaseAssignment, type Epoch } from '../../../protocol/lease/index.ts';
import { SQLITE_PERM_FENCED } from '../../../base/lib/sqlite-codes.ts';
import { SqlError } from '../../sqlite/index.ts';
import { notLeader } from '../failure.ts';
import { SystemDatabase, type SettingsEngine } from './system-database.ts';

const UNASSIGNED: LeaseAssignment = { epoch: 0, address: '', supervisor: '' };

export class Epochs {
  /** The applications whose next epoch is not committed yet. Their current epoch is suspended. */
  readonly pendingChanges: Set<string> = new Set();
  readonly #engine: SettingsEngine;
  /** Undefined if the table cannot be read. No epoch is valid then. */
  #assignments: ReadonlyMap<string, LeaseAssignment> | undefined = undefined;

  constructor(engine: SettingsEngine) {
    this.#engine = engine;
  }

  /** Returns the committed assignment, or undefined if the table cannot be read. */
  assignmentOf(application: string): LeaseAssignment | undefined {
    return this.#assignments && (this.#assignments.get(application) ?? UNASSIGNED);
  }

  /** Returns the error for a client of this epoch, or undefined if the epoch is current or the client has none. */
  fencingError(epoch: Epoch | undefined): SqlError | undefined {
    if (epoch === undefined) return undefined;
    const current = this.assignmentOf(epoch.application);
    if (current !== undefined && current.epoch !== epoch.number) {
      const now = formatEpoch({ ...epoch, number: current.epoch });
      const message = `this instance of the application is fenced: its epoch is ${formatEpoch(epoch)}, but the current one is ${now}`;
      return new SqlError(SQLITE_PERM_FENCED, message);
    }
    // Return a retryable error while the next epoch is pending, because that epoch may fail to commit.
    return current === undefined || this.pendingChanges.has(epoch.application) ? notLeader() : undefined;
  }

  /** Reads the table again. Must be called after each commit of its database. */
  reload(): void {
    const database = new SystemDatabase(this.#engine, EPOCHS_DATABASE);
    this.#assignments = undefined;
    const error = database.read(() => {
      const rows = database.rowsOf('applications', 'name, epoch, address, supervisor');
      this.#assignments = new Map(
        rows.map(([name, epoch, address, supervisor]) => [
          name!,
          { epoch: Number(epoch), address: address!, supervisor: supervisor! },
        ]),
      );
    });
    if (error instanceof SqlError) {
      this.#engine.logError(
        'the epochs of applications cannot be read: "dqlite-node run" starts no application',
        error,
      );
    }
  }
}
