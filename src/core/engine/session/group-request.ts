/** Runs a client's request in a write group, together with the writes of other clients (`write-group.ts`). */

import type { SqlError } from '../../sqlite/index.ts';
import type { GroupOutcome, GroupStatements } from '../database/group-statements.ts';
import type { GroupedRequest } from '../database/write-group.ts';
import { noDatabaseError } from '../failure.ts';
import { PERMISSION_LEVEL } from '../text/permission-levels.ts';
import { NO_KEY } from '../text/sql-text.ts';
import type { RunningRequest } from './running-request.ts';

export abstract class GroupRequest implements GroupedRequest {
  protected readonly running: RunningRequest;
  readonly #runAlone: () => void;

  constructor(running: RunningRequest, runAlone: () => void) {
    this.running = running;
    this.#runAlone = runAlone;
  }

  abstract run(statements: GroupStatements): GroupOutcome | undefined;

  abstract groupCommitted(outcome: GroupOutcome, version: number, isCreator: boolean): void;

  /**
   * Runs the request in the open group, or begins one. Returns false if it must run alone. `isLarge` is true if the request
   * probably needs a separate entry, for which the open group would be rolled back. Throws SqlError.
   */
  protected joinGroup(isLarge: boolean): boolean {
    const { database, engine, wantsSeparateEntries } = this.running.client;
    if (wantsSeparateEntries) return false;
    if (isLarge) database.commitGroup();
    // Enter this state first: if the request ends the group, `run` calls this member back before it returns.
    this.running.response.transitionTo('inGroup');
    const hasJoined = database.writeGroup(engine.sqlite).run(this);
    if (!hasJoined) this.running.response.transitionTo('running');
    else if (this.running.response.state === 'inGroup')
      this.running.response.meter.beginWait('commit', engine.sqlite.lastRunEndMs);
    return hasJoined;
  }

  groupRolledBack(): void {
    this.running.response.transitionTo('running');
    if (this.running.client.isClosed) this.running.response.failNow(noDatabaseError());
    else this.running.response.guard(this.#runAlone);
  }

  groupLost(error: SqlError): void {
    this.running.response.failNow(error);
  }
}

/** An autocommit write that runs in a group with those of other clients (`write-group.ts`). */
export class GroupWrite extends GroupRequest {
  /** Runs the statement in the open group, or begins one. Returns false if it must run alone. Throws SqlError. */
  join(): boolean {
    const { database, engine, level } = this.running.client;
    // Run a statement alone if it will be rejected, because only that code path reports the reason.
    if (level < PERMISSION_LEVEL.write || engine.writeRejection() !== undefined || this.#isKnownSlow) return false;
    const { key } = this.running.request;
    // SQL that is too long for a cache key has no history, and usually inserts many rows.
    return this.joinGroup(key === NO_KEY || database.largeWrites.has(key));
  }

  /** Whether the statement is known to be slow, so that it should skip the group and start on a runner. */
  get #isKnownSlow(): boolean {
    const { database, engine } = this.running.client;
    const { writeRunners, options } = engine;
    return (
      writeRunners !== undefined && (options.maxFastWriteMs === 0 || database.slowWrites.has(this.running.request.key))
    );
  }

  run(statements: GroupStatements): GroupOutcome | undefined {
    const { client, request, response } = this.running;
    const mayMove = client.engine.writeRunners?.isAvailable === true;
    return statements.run(request, client, mayMove, response.meter, client.rowidChooser(request));
  }

  groupCommitted(outcome: GroupOutcome, version: number, isCreator: boolean): void {
    this.running.client.copyCounters(outcome);
    this.running.response.groupPublished(version, isCreator);
    if (outcome.error === undefined) this.running.response.succeed(false);
    else this.running.response.fail(outcome.error);
  }
}
