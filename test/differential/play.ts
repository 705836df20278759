/** Runs the workload of one seed on a route and on plain SQLite, and compares every result and the final content. */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { inspect, isDeepStrictEqual } from 'node:util';
import type { CommitGate } from './commit-gate.ts';
import { NativeReference } from './plans/reference.ts';
import { PlanWorkload } from './plans/workload.ts';
import { inOrder, Reference, type Answer, type Oracle } from './reference.ts';
import { committedOf, withObjects, type Subject } from './subjects.ts';
import { EDIT, plain, SCHEMA, Workload, type Step, type TransactionUnit, type Unit } from './workload.ts';

const UNITS = 120;

/** A new database on a route. */
export interface Stage {
  readonly subject: Subject;
  /** Another client, which does not wait for the write lock. */
  readonly other: Subject;
  readonly transactions: 'locked' | 'lazy' | 'one text' | 'optimistic' | 'granted';
  readonly hasFunctions: boolean;
  /** No statement counts as slow here, so an optimistic transaction of plain statements must not take the lock. */
  readonly hasTime: boolean;
  /** If set, each transaction gets the lock while another client's write is not committed. `reader` is a third client. */
  readonly uncommitted?: { readonly gate: CommitGate; readonly reader: Subject };
  /** Where the `granted` transactions have run. */
  readonly placements?: readonly string[];
  download(): Promise<Uint8Array>;
  upload(content: Uint8Array): Promise<void>;
}

export interface Counts {
  statements: number;
  errors: number;
  /** Optimistic transactions that were replayed after another client's commit, and those that conflicted. */
  replays: number;
  conflicts: number;
  /** Responses that arrived while an earlier write was uncommitted. */
  early: number;
  /** Transactions that ended in the client's thread, and those that began there and moved to the leader. */
  local: number;
  moved: number;
}

/** `general` is the workload of the differential test, and `plans` that of the tests of the planner and of cached statements. */
export type WorkloadName = 'general' | 'plans';

/** Rejects with the first difference. `directory` is for the reference's files. */
export async function play(
  workload: WorkloadName,
  seed: number,
  stage: Stage,
  counts: Counts,
  directory: string,
): Promise<void> {
  const history: string[] = [];
  const { hasFunctions, transactions, placements = [] } = stage;
  const start = placements.length;
  const isStateless = transactions === 'granted';
  try {
    if (workload === 'plans') {
      const file = path.join(directory, 'reference.db');
      rmSync(file, { force: true });
      using mine = new NativeReference(file);
      using other = new NativeReference(file);
      await new Player(stage, counts, history, mine, other).playPlans(new PlanWorkload(seed, isStateless));
    } else {
      const mine = new Reference();
      const other = new Reference(mine.file);
      await new Player(stage, counts, history, mine, other).playGeneral(new Workload(seed, hasFunctions, isStateless));
      const [ours, theirs] = [new Reference(await stage.download()), new Reference(mine.file)];
      assert.deepEqual(ours.dump(), theirs.dump());
      ours.close(true);
      theirs.close();
      other.close();
      mine.close(true);
    }
    // The first local transaction only shows that the client is ready.
    counts.local += placements
      .slice(start)
      .filter(placement => placement === 'local')
      .slice(1).length;
    counts.moved += placements.slice(start).filter(placement => placement.startsWith('moved')).length;
  } catch (error) {
    throw new Error(`${history.join('\n')}\n\nSEED=${seed}: ${(error as Error).message}`, { cause: error });
  }
}

const hasFailed = (answer: Answer, code?: string): boolean =>
  'error' in answer && (code === undefined || answer.code === code);
const CONFLICT = 'SQLITE_BUSY_SNAPSHOT';
const TOTAL_CHANGES = plain('SELECT total_changes()');

function valueOf(answer: Answer): bigint {
  assert.ok('rows' in answer, inspect(answer));
  return BigInt(answer.rows[0]![0] as bigint | number);
}

/** HTTP and the drop-in drivers append the name of the limit to this message of SQLite. */
const withoutLimitHint = (answer: Answer): Answer =>
  'error' in answer
    ? { ...answer, error: answer.error.replace(/^(string or blob too big): .*maxValueBytes.*/, '$1') }
    : answer;

class Player {
  readonly history: string[];
  readonly #stage: Stage;
  readonly #counts: Counts;
  readonly #mine: Oracle;
  readonly #other: Oracle;
  #hasTemporary = false;
  /** The part of the reference's `total_changes()` that comes from `#tryOut`. */
  #triedChanges = 0n;

  constructor(stage: Stage, counts: Counts, history: string[], mine: Oracle, other: Oracle) {
    this.history = history;
    this.#stage = stage;
    this.#counts = counts;
    this.#mine = mine;
    this.#other = other;
  }

  async playGeneral(workload: Workload): Promise<void> {
    this.#hasTemporary = workload.hasTemporary;
    this.#other.exec(SCHEMA);
    const created = await this.#stage.other.script!(SCHEMA, []);
    assert.ok(!hasFailed(created), `cannot create the schema: ${inspect(created)}`);
    for (let i = 0; i < UNITS; i++) {
      await this.#unit(withFlushes(workload.next()));
      if (this.#stage.transactions === 'granted') await this.#unit(withFlushes(workload.rowTransaction()));
    }
    for (const unit of workload.schemaEdits()) await this.#unit(withFlushes(unit));
    for (const unit of workload.searches()) await this.#unit(unit);
    for (const unit of workload.tunings()) await this.#unit(withFlushes(unit));
    for (const step of workload.violations()) await this.#autocommit(step);
    for (const unit of workload.largeRows()) await this.#unit(withFlushes(unit));
    for (const step of workload.largeResults()) await this.#autocommit(step);
    for (const unit of workload.boundLimits()) await this.#unit(unit);
    for (const unit of workload.changedSettings()) await this.#unit(unit);
  }

  async playPlans(workload: PlanWorkload): Promise<void> {
    const { history } = this;
    for (const unit of workload.setup()) await this.#unit(unit);
    for (const series of workload.series()) {
      const start = history.length;
      for (const unit of series) await this.#unit(unit);
      // A failure then prints only the tables, the indexes and the series that failed.
      history.push(
        ...history.splice(start).filter(line => line.includes('; -- tuning') && !line.includes(' ON cache ')),
      );
    }
    const ours = new Reference(await this.#stage.download());
    for (const step of workload.contents()) assert.deepEqual(ours.run(step), this.#mine.run(step));
    ours.close(true);
  }

  async #unit(unit: Unit): Promise<void> {
    const stage = this.#stage;
    if (unit.kind === 'tuning') return this.#compare(await this.#ask(stage.other.run, plain(unit.sql), 'tuning'), {});
    // SQLite's VACUUM loses the indexes of a table that a temporary one hides.
    if (unit.kind === 'statement' && unit.step.sql === 'VACUUM' && this.#hasTemporary) {
      await this.#step(plain('DROP TABLE IF EXISTS temp.d'));
    }
    // SQLite rejects some ALTER TABLE statements without noticing that another connection has changed the schema.
    const steps = unit.kind === 'transaction' ? unit.steps : unit.kind === 'upload' ? [] : [unit.step];
    if (steps.some(({ sql }) => sql.startsWith('ALTER TABLE'))) {
      const step = plain('SELECT count(*) FROM main.a');
      await this.#unit({ kind: unit.kind === 'other' ? 'other' : 'statement', step });
    }
    if (unit.kind === 'statement') await this.#autocommit(unit.step);
    else if (unit.kind === 'other')
      this.#compare(await this.#ask(stage.other.run, unit.step, 'other'), this.#other.run(unit.step));
    else if (unit.kind === 'upload') await this.#upload();
    else if (stage.transactions === 'granted') await this.#granted(unit);
    else if (stage.uncommitted !== undefined) await this.#afterUncommitted(unit, stage.uncommitted);
    else if (stage.transactions === 'locked') await this.#locked(unit);
    else if (stage.transactions === 'lazy') await this.#lazy(unit);
    else if (stage.transactions === 'one text') await this.#oneText(unit);
    else await this.#optimistic(unit);
    for (const step of steps) if (/^(?:SELECT|WITH r)/.test(step.sql)) await this.#live(step);
  }

  /** A live query sees neither the settings nor the temporary tables of a connection, like the other client. */
  async #live(step: Step): Promise<void> {
    const ours = await this.#stage.subject.live?.(step);
    if (ours === undefined) return;
    this.history.push(`${step.sql}; -- live`);
    const theirs = this.#other.run(step);
    this.#compare(inOrder(step, ours), 'rows' in theirs ? { ...theirs, columns: [] } : theirs);
  }

  async #upload(): Promise<void> {
    assert.ok(this.#other instanceof Reference);
    const fresh = new Reference(this.#other.file);
    const { integrity } = fresh.dump();
    fresh.close();
    // The server rejects files that violate a CHECK constraint.
    if (!inspect(integrity).includes("'ok'")) return;
    this.history.push('-- upload');
    await this.#stage.upload(this.#other.content);
  }

  #ask(run: Subject['run'], step: Step, who = ''): Promise<Answer> {
    this.history.push(`${step.sql}; -- ${who} ${inspect(step.parameters, { breakLength: Infinity, compact: true })}`);
    return run(step).then(answer => inOrder(step, answer));
  }

  /** Runs a step while another client holds the write lock. Returns undefined if it needed the lock, and had no effect. */
  async #askBlocked(run: Subject['run'], step: Step): Promise<Answer | undefined> {
    const { other } = this.#stage;
    if (hasFailed(await this.#ask(other.run, plain('BEGIN IMMEDIATE'), 'other'))) return this.#ask(run, step);
    const answer = await this.#ask(run, step);
    await this.#ask(other.run, plain('ROLLBACK'), 'other');
    return hasFailed(answer, 'SQLITE_BUSY') ? undefined : answer;
  }

  #compare(ours: Answer, theirs: Answer): void {
    this.#counts.statements++;
    if (hasFailed(theirs)) this.#counts.errors++;
    const comparable = (answer: Answer): Answer =>
      'code' in answer && this.#stage.subject.hasPrimaryCodes === true
        ? { ...answer, code: answer.code.split('_', 2).join('_') }
        : { ...answer };
    const shown = (answer: Answer): Answer => (this.#stage.subject.hasObjects === true ? withObjects(answer) : answer);
    assert.deepEqual(comparable(shown(withoutLimitHint(ours))), comparable(shown(theirs)));
  }

  /** An error must report kept rows if and only if SQLite has committed a change. */
  async #autocommit(step: Step): Promise<void> {
    const before = this.#other.dataVersion;
    const committed = committedOf.get(await this.#step(step));
    if (committed === undefined) return;
    // The reference undoes a schema edit with a savepoint, and then commits the restored pages.
    const hasChanged = this.#other.dataVersion !== before && !step.sql.startsWith(EDIT);
    assert.equal(committed, hasChanged ? 'unknown' : false, `committed is ${committed}`);
  }

  async #step(step: Step): Promise<Answer> {
    const { subject } = this.#stage;
    const answer = await this.#ask(subject.run, step);
    this.#compare(answer, this.#mine.run(step));
    assert.equal(subject.inTransaction ?? this.#mine.inTransaction, this.#mine.inTransaction, 'inTransaction');
    return answer;
  }

  async #locked({ begin, steps, commits }: TransactionUnit): Promise<void> {
    await this.#step(plain(begin));
    for (const step of steps) if (this.#mine.inTransaction) await this.#step(step);
    if (this.#mine.inTransaction && commits) await this.#step(plain(endOf(begin)));
    if (this.#mine.inTransaction) await this.#step(plain('ROLLBACK'));
  }

  /** The connection's counters must also be right afterwards, although the leader may have run none of the statements. */
  async #granted(given: TransactionUnit): Promise<void> {
    const { subject, uncommitted } = this.#stage;
    const unit = given.begin === 'BEGIN' ? given : { ...given, begin: 'BEGIN IMMEDIATE' as const };
    const surplus = async (): Promise<bigint> =>
      valueOf(await subject.run(TOTAL_CHANGES)) - valueOf(this.#mine.run(TOTAL_CHANGES)) + this.#triedChanges;
    const before = await surplus();
    if (uncommitted !== undefined && unit.blocked % 2 === 0) await this.#afterUncommitted(unit, uncommitted);
    else await this.#locked(unit);
    // The total includes the rows that FTS5 flushes at each savepoint, and those of the reference's schema edits.
    if (unit.steps.some(({ sql }) => /\b(?:note|doc|sqlite_schema)\b/.test(sql))) return;
    // In the workload `plans`, the query plan decides which row an INSERT writes last.
    if (this.#mine instanceof Reference) await this.#step(plain('SELECT last_insert_rowid()'));
    assert.equal(await surplus(), before, 'total_changes()');
  }

  /** Another client can write until the first statement, and cannot afterwards. */
  async #lazy({ steps, commits, rival }: TransactionUnit): Promise<void> {
    const { subject, other } = this.#stage;
    const mine = this.#mine;
    const end = await subject.transaction!('lazy', async run => {
      this.#compare(await this.#ask(other.run, rival, 'other'), this.#other.run(rival));
      this.history.push('BEGIN IMMEDIATE; -- lazy');
      mine.exec('BEGIN IMMEDIATE');
      for (const step of steps) {
        this.#compare(await this.#ask(run, step), mine.run(step));
        if (!mine.inTransaction) return false;
        if (step === steps[0])
          assert.ok(hasFailed(await other.run(plain('BEGIN IMMEDIATE')), 'SQLITE_BUSY'), 'no lock');
      }
      return commits;
    });
    this.history.push(commits ? 'COMMIT;' : 'ROLLBACK;');
    this.#compare(end, mine.inTransaction && commits ? mine.run(plain('COMMIT')) : {});
    if (mine.inTransaction) mine.exec('ROLLBACK');
  }

  /**
   * All results must match SQLite's after the rival's write. Those that arrive while its commit is held back must also match
   * SQLite's without it, except that an INSERT may skip rowids. A third client's read must see the write.
   */
  async #afterUncommitted(unit: TransactionUnit, { gate, reader }: NonNullable<Stage['uncommitted']>): Promise<void> {
    const { steps, commits } = unit;
    // A rival that runs the same statement as the transaction often changes the transaction's results.
    const twin = steps.find(({ sql, isPlain }) => isPlain && /^(?:INSERT|UPDATE|DELETE)/.test(sql));
    const rival = (unit.readsIds ? twin : undefined) ?? unit.rival;
    const { subject, other } = this.#stage;
    const mine = this.#mine;
    const without = this.#tryOut(steps);
    const committed =
      mine instanceof Reference ? { content: mine.content, lastInsertId: mine.lastInsertId } : undefined;
    const withRowids: Step[] = [];
    const { written } = await gate.holdBack(() => this.#ask(other.run, rival, 'other, uncommitted'));
    const rivalAnswer = this.#other.run(rival);
    // A client that prepares this statement waits for the commit.
    await gate.openUnlessAnswered(this.#step(plain('BEGIN IMMEDIATE')));
    const read = plain(`SELECT * FROM ${/(?:INTO|UPDATE|DELETE FROM) (\w+)/.exec(rival.sql)![1]} ORDER BY 1`);
    const [seen, expected] = [this.#ask(reader.run, read, 'reader'), this.#other.run(read)];
    for (const [i, step] of steps.entries()) {
      if (!mine.inTransaction) break;
      const { answer, isEarly } = await gate.openUnlessAnswered(this.#ask(subject.run, step));
      const { lastInsertId } = mine;
      this.#compare(answer, mine.run(step));
      const hasInserted =
        !hasFailed(answer) && (!step.sql.includes('ON CONFLICT') || mine.lastInsertId !== lastInsertId);
      withRowids.push(hasInserted ? skippingTo(mine.lastInsertId, step) : step);
      if (!isEarly) continue;
      const mayHaveSkipped = committed !== undefined && !isDeepStrictEqual({ ...answer }, { ...without[i] });
      this.#compareEarly(step, answer, mayHaveSkipped ? lastAnswerOf(committed, withRowids) : without[i]);
    }
    gate.open();
    this.#compare(await written, rivalAnswer);
    this.#compare(await seen, expected);
    if (mine.inTransaction && commits) await this.#step(plain('COMMIT'));
    if (mine.inTransaction) await this.#step(plain('ROLLBACK'));
  }

  /** Returns SQLite's results for the steps before the first one that a rollback would not undo. */
  #tryOut(steps: readonly Step[]): Answer[] {
    const mine = this.#mine;
    const { lastInsertId } = mine;
    const answers: Answer[] = [];
    this.#triedChanges -= valueOf(mine.run(TOTAL_CHANGES));
    mine.exec('BEGIN IMMEDIATE');
    for (const step of steps) {
      if (!mine.inTransaction || /^PRAGMA .*=/.test(step.sql) || step.sql.startsWith(EDIT)) break;
      answers.push(mine.run(step));
    }
    if (mine.inTransaction) mine.exec('ROLLBACK');
    mine.lastInsertId = lastInsertId;
    this.#triedChanges += valueOf(mine.run(TOTAL_CHANGES));
    return answers;
  }

  #compareEarly({ sql }: Step, ours: Answer, committed: Answer | undefined): void {
    this.history.push('-- answered early');
    this.#counts.early++;
    const rowidOf = (answer: Answer = {}): bigint => ('lastInsertId' in answer ? answer.lastInsertId : 0n);
    const hasSkipped = rowidOf(ours) > rowidOf(committed) && !/SELECT|UPDATE/.test(sql);
    assert.deepEqual(
      hasSkipped ? { ...ours, lastInsertId: rowidOf(committed) } : { ...ours },
      committed && { ...committed },
    );
  }

  /** A script returns no rows, and stops at its first error. The client then rolls back. */
  async #oneText({ begin, steps, commits }: TransactionUnit): Promise<void> {
    const writes = steps.filter(({ sql }) => !/^(?:SELECT|WITH r)|RETURNING|^PRAGMA [^=]*$/.test(sql));
    const all = [plain(begin), ...writes, plain(commits ? endOf(begin) : 'ROLLBACK')];
    const text = plain(all.map(({ sql }) => sql).join('; '), ...all.flatMap(({ parameters }) => parameters));
    const ours = await this.#ask(({ sql, parameters }) => this.#stage.subject.script!(sql, parameters), text);
    let theirs: Answer = {};
    for (const step of all) if (!hasFailed(theirs)) theirs = this.#mine.run(step);
    this.#counts.statements += all.length - 1;
    this.#compare(ours, theirs);
    assert.equal(this.#stage.subject.inTransaction, this.#mine.inTransaction && !hasFailed(theirs), 'inTransaction');
    if (!this.#mine.inTransaction) return;
    // A repeated savepoint name can leave the transaction open without an error.
    if (hasFailed(theirs)) this.#mine.exec('ROLLBACK');
    else await this.#step(plain('ROLLBACK'));
  }

  /**
   * Another client writes just before the COMMIT. If the transaction has written and still commits, its results must match
   * SQLite's when it runs after that write.
   */
  async #optimistic({ steps, commits, rival, readsIds, blocked }: TransactionUnit): Promise<void> {
    const { subject, other, hasTime } = this.#stage;
    const mine = this.#mine;
    const idBefore = mine.lastInsertId;
    const ran: Step[] = [];
    const ours: Answer[] = [];
    let theirs: Answer[] = [];
    let rivalAnswer: Answer | undefined;
    this.history.push('BEGIN CONCURRENT;');
    mine.exec('BEGIN');
    const end = await subject.transaction!('concurrent', async run => {
      for (const [i, step] of steps.entries()) {
        const answer = await (i === blocked ? this.#askBlocked(run, step) : this.#ask(run, step));
        if (answer === undefined) continue;
        ours.push(readsIds ? { ...answer } : answer);
        theirs.push(mine.run(step));
        ran.push(step);
        if (!mine.inTransaction) return false;
      }
      if (!commits) return false;
      const answer = await this.#ask(other.run, rival, 'other');
      if (!hasFailed(answer, 'SQLITE_BUSY')) rivalAnswer = answer;
      // A step that needed the lock and did not get it makes the next one take it.
      else assert.ok(!hasTime || this.#hasTemporary || steps.some(step => !step.isPlain), 'took the lock');
      return true;
    });
    this.history.push(commits ? 'COMMIT;' : 'ROLLBACK;');
    const isConflict = hasFailed(end, CONFLICT);
    assert.ok(!isConflict || rivalAnswer !== undefined, 'a conflict without another writer');
    const hasWritten = mine.isWriting;
    if (rivalAnswer !== undefined) {
      mine.exec('ROLLBACK');
      this.#compare(rivalAnswer, this.#other.run(rival));
      if (hasWritten && !isConflict) {
        mine.lastInsertId = idBefore;
        mine.exec('BEGIN');
        theirs = ran.map(step => mine.run(step));
      }
      if (isConflict) this.#counts.conflicts++;
      else if (hasWritten) this.#counts.replays++;
    }
    // A COMMIT that fails assigns no rowids.
    const settled = (answer: Answer): Answer =>
      hasFailed(end) && !readsIds && 'lastInsertId' in answer ? { ...answer, lastInsertId: 0n } : answer;
    for (const [i, answer] of ours.entries()) this.#compare(settled(answer), settled(theirs[i]!));
    if (!isConflict) this.#compare(end, mine.inTransaction && commits ? mine.run(plain('COMMIT')) : {});
    if (mine.inTransaction) mine.exec('ROLLBACK');
  }
}

/**
 * When an UPDATE or DELETE makes FTS5 flush pending rows, SQLite's `last_insert_rowid()` becomes 10, the rowid of an
 * internal record. A savepoint flushes them without that bug, and the server puts one around each write.
 */
function withFlushes(unit: Unit): Unit {
  if (unit.kind !== 'transaction') return unit;
  const first = unit.steps.findIndex(({ sql }) => /^(?:INSERT INTO|UPDATE|DELETE FROM) note\b/.test(sql));
  const steps = unit.steps.flatMap((step, i) =>
    i > first && /^(?:UPDATE|DELETE FROM) note\b/.test(step.sql) ? [{ ...step, ...FLUSH }, step] : [step],
  );
  return { ...unit, steps };
}

/** Makes an INSERT of one row use this rowid, if that only leaves a gap. */
function skippingTo(rowid: bigint, step: Step): Step {
  const sql = step.sql.replace(
    /^INSERT INTO (?!note|doc)(\w+) \((?!id\b)([^)]*)\) VALUES \(/,
    `INSERT INTO $1 (rowid, $2) VALUES (iif(${rowid} > (SELECT coalesce(max(rowid), 0) FROM $1), ${rowid}, NULL), `,
  );
  return { ...step, sql };
}

/** Runs the steps in a transaction on a copy of a database. */
function lastAnswerOf(
  start: { readonly content: Uint8Array; readonly lastInsertId: bigint },
  steps: readonly Step[],
): Answer {
  const copy = new Reference(start.content);
  copy.lastInsertId = start.lastInsertId;
  copy.exec('BEGIN');
  const answer = { ...steps.map(step => copy.run(step)).at(-1) };
  copy.close(true);
  return answer;
}

const FLUSH = { sql: 'SAVEPOINT flush', parameters: [] };

const endOf = (begin: TransactionUnit['begin']): string => (begin.startsWith('BEGIN') ? 'COMMIT' : 'RELEASE outermost');
