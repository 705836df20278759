/** Begins the next epoch of an application, after the last write of the current one (design rules, "Fencing"). */

import { EPOCHS_DATABASE } from '../../../base/lib/internal-databases.ts';
import type { LeaseAssignment } from '../../../protocol/lease/index.ts';
import { assert } from '../../../base/lib/assert.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import type { SqlError } from '../../sqlite/index.ts';
import type { Engine } from '../engine.ts';
import { notLeader } from '../failure.ts';
import type { DoneCallback } from '../replicator.ts';
import { createTablesSql } from '../settings/system-database.ts';
import { writeAsNode } from '../session/system-write.ts';

/** Commits `next` as the application's epoch, then calls `finished`, with an error on failure. Leader only. */
export function advanceEpoch(engine: Engine, application: string, next: LeaseAssignment, finished: DoneCallback): void {
  const { epochs } = engine;
  assert(!epochs.pendingChanges.has(application), 'one change of an epoch at a time');
  const done: DoneCallback = error => {
    epochs.pendingChanges.delete(application);
    finished(error);
  };
  const write = (): void => {
    const isOutdated = epochs.assignmentOf(application)?.epoch !== next.epoch - 1;
    const rejection = engine.writeRejection() ?? (isOutdated ? notLeader() : undefined);
    if (rejection !== undefined) return done(rejection);
    const values = [quoteText(application), next.epoch, quoteText(next.address), quoteText(next.supervisor)].join(', ');
    const sql = `${createTablesSql(EPOCHS_DATABASE)} REPLACE INTO applications VALUES (${values})`;
    writeAsNode(engine, EPOCHS_DATABASE, sql, done);
  };
  epochs.pendingChanges.add(application);
  for (const { sessions } of engine.databases.values()) for (const session of sessions) session.epochChanged();
  whenAllCommitted(engine, error => {
    if (error === undefined) engine.clock.defer(() => engine.whenReady(write));
    else done(error);
  });
}

/**
 * Waits until all executed writes are committed. Databases are proposed independently, so the new epoch could otherwise
 * commit before those writes.
 */
function whenAllCommitted(engine: Engine, callback: DoneCallback): void {
  const databases = [...engine.databases.values()];
  engine.guard(() => {
    for (const database of databases) database.commitGroup();
  });
  let waiting = databases.length + 1;
  let failure: SqlError | undefined;
  const committed: DoneCallback = error => {
    failure ??= error;
    if (--waiting === 0) callback(failure);
  };
  for (const database of databases) database.whenAllCommitted(committed);
  committed(undefined);
}
