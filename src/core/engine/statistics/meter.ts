/**
 * Measures the statements of one request, and adds each one to the store when it ends.
 *
 * A statement can run several times: it restarts on a runner, or after its write group was rolled back. It still counts
 * as one call. The time of all attempts is added up, while the rows and SQLite's counters are those of the last one.
 */

import type { ClientCounters, Sqlite, SqlError, SqlStatement, StatementCost } from '../../sqlite/index.ts';
import { bytesToKey, type SqlSource } from '../text/sql-text.ts';
import { normalize, verbAndTableOf } from './normalize.ts';
import { StatisticsEntry, type StatisticsStore } from './store.ts';

/** The statements that a runner has completed in one step. Stored in flat arrays, because they can be very numerous. */
export interface ScriptCost {
  /** The distinct normalized texts. */
  readonly texts: string[];
  /** `FIELDS_PER_SAMPLE` numbers for each statement, in the order in which `ScriptRecorder.add` appends them. */
  readonly samples: number[];
}

type SendableCallback = (error: SqlError | undefined, nowMs?: number) => void;

const FIELDS_PER_SAMPLE = 9;
/** The maximum number of a script's statements for which a meter caches the statistics entry. */
const MAX_CACHED_ENTRIES = 16;
const MAX_CACHED_SQL_BYTES = 4096;

/** Collects a script's statistics on a write runner, so that normalizing a long script does not block the main thread. */
export class ScriptRecorder {
  readonly work: ScriptCost = { texts: [], samples: [] };
  readonly #textIndexes = new Map<string, number>();

  add(request: SqlSource, offset: number, tail: number, totalChanges: number, work: StatementCost): void {
    const { texts, samples } = this.work;
    const text = normalize(request, offset, tail);
    if (!this.#textIndexes.has(text)) this.#textIndexes.set(text, texts.push(text) - 1);
    const { computedMs, rows, fullScanSteps, sorts, autoIndexRows, instructions } = work;
    samples.push(
      this.#textIndexes.get(text)!,
      tail,
      totalChanges,
      computedMs,
      rows,
      fullScanSteps,
      sorts,
      autoIndexRows,
      instructions,
    );
  }
}

export class StatementMeter {
  readonly #store: StatisticsStore;
  readonly #database: string;
  readonly #request: SqlSource;
  readonly #counters: Pick<ClientCounters, 'totalChanges'>;
  /** The byte offset of the current statement in the SQL string. */
  #offset = 0;
  #changesBefore: number;
  #executionMs = 0;
  #lockWaitMs = 0;
  #commitWaitMs = 0;
  /** The work counters of the last attempt. Undefined until the statement has compiled. */
  #cost: StatementCost | undefined = undefined;
  /** The request's first statement, if it was compiled on this thread. Its `statistics` property caches the entry. */
  #statement: SqlStatement | undefined = undefined;
  /** The entries of earlier statements of a script, by their original text. */
  #entryCache: Map<string, StatisticsEntry | undefined> | undefined = undefined;
  #hasFailed = false;
  #waitReason: 'lock' | 'commit' | 'runner' | 'disk' | undefined = undefined;
  #waitStartMs = 0;
  #isSendable = true;
  #hasEnded = false;
  /** The statement's statistics entry, set when the request ends. A pipelined read may add its commit wait to it later. */
  #entry: StatisticsEntry | undefined = undefined;

  /** `database` is the name as a byte string. */
  constructor(
    store: StatisticsStore,
    database: string,
    request: SqlSource,
    counters: Pick<ClientCounters, 'totalChanges'>,
  ) {
    this.#store = store;
    this.#database = database;
    this.#request = request;
    this.#counters = counters;
    this.#changesBefore = counters.totalChanges;
  }

  // --- Execution ------------------------------------------------------------------------------------------------

  /** Collects the counters of a statement on this thread. Must be called before it is reset or freed. `key` is its SQL's cache key. */
  recordRun(statement: SqlStatement, key: string): void {
    const work = statement.takeCost();
    this.#executionMs += work.computedMs;
    // Statements that an optimistic transaction replays from earlier requests add only their time to this request.
    if (key !== this.#request.key) return;
    this.#cost = work;
    if (this.#offset === 0) this.#statement = statement;
  }

  /** Runs `work`, and adds its duration to the statement's execution time. */
  measure<T>(sqlite: Sqlite, work: () => T): T {
    const startMs = this.#store.clock.monotonicMs();
    const result = work();
    this.#executionMs += sqlite.elapsedMs(startMs);
    return result;
  }

  /** Starts timing a runner. If the statement is canceled and the runner never reports its work, the elapsed time counts instead. */
  runnerStarted(): void {
    if (!this.#hasEnded) this.beginWait('runner');
  }

  /** Records the work that a runner reports. `work` is undefined if the runner has not compiled the statement. */
  runnerReplied(work: StatementCost | undefined): void {
    if (this.#waitReason === 'runner') this.#waitReason = undefined;
    if (work === undefined) return;
    this.#executionMs += work.computedMs;
    this.#cost = work;
  }

  /** Counts the statements that a runner has completed. */
  recordScript({ texts, samples }: ScriptCost): void {
    for (let at = 0; at < samples.length; at += FIELDS_PER_SAMPLE) {
      const sample = (field: number): number => samples[at + field]!;
      const counts = { rows: sample(4), fullScanSteps: sample(5), sorts: sample(6), autoIndexRows: sample(7) };
      this.runnerReplied({ computedMs: sample(3), instructions: sample(8), ...counts });
      this.#countAndAdvance(this.#store.entry(this.#database, texts[sample(0)]!), sample(1), sample(2));
    }
  }

  // --- Waiting --------------------------------------------------------------------------------------------------

  /** Starts timing a wait. Passing `nowMs` saves a clock read. */
  beginWait(reason: 'lock' | 'commit' | 'runner' | 'disk', nowMs?: number): void {
    if (this.#waitReason === reason) return;
    this.endWait();
    this.#waitReason = reason;
    this.#waitStartMs = nowMs ?? this.#store.clock.monotonicMs();
  }

  endWait(nowMs?: number): void {
    const reason = this.#waitReason;
    if (reason === undefined) return;
    this.#waitReason = undefined;
    // Clamp to 0: the callbacks of one commit share `nowMs`, and an earlier one may have begun this wait later.
    const ms = Math.max(0, (nowMs ?? this.#store.clock.monotonicMs()) - this.#waitStartMs);
    if (reason === 'lock') this.#lockWaitMs += ms;
    else if (reason === 'runner' || reason === 'disk') this.#executionMs += ms;
    else if (this.#entry === undefined) this.#commitWaitMs += ms;
    else this.#entry.commitWaitMs += ms;
  }

  /** Wraps the callback of a `whenSendable` call. `beginCommitWait` must follow that call. */
  wrapSendable(callback: SendableCallback): SendableCallback {
    this.#isSendable = false;
    return (error, nowMs) => {
      this.#isSendable = true;
      if (this.#waitReason === 'commit') this.endWait(nowMs);
      if (error !== undefined) this.fail();
      callback(error);
    };
  }

  /** Starts timing a commit wait, unless the response was already sent (which saves clock reads) or a runner is still working. */
  beginCommitWait(nowMs?: number): void {
    if (!this.#isSendable && this.#waitReason !== 'runner') this.beginWait('commit', nowMs);
  }

  // --- Outcome --------------------------------------------------------------------------------------------------

  fail(): void {
    if (this.#hasFailed) return;
    this.#hasFailed = true;
    if (this.#entry !== undefined) this.#entry.errors++;
  }

  /** Counts the current statement of a script, which has succeeded. The next one begins at `tail`. */
  advance(tail: number): void {
    if (this.#hasEnded) return;
    // Cache the entries by original text, because a batch usually repeats a few statements with different parameters.
    const text =
      tail - this.#offset > MAX_CACHED_SQL_BYTES ? '' : bytesToKey(this.#request.sql.subarray(this.#offset, tail));
    let entry = this.#entryCache?.get(text);
    if (entry?.sharedText === undefined) {
      entry = this.#entryOf(tail);
      const cache = (this.#entryCache ??= new Map<string, StatisticsEntry | undefined>());
      if (text !== '' && cache.size < MAX_CACHED_ENTRIES) cache.set(text, entry);
    }
    this.#countAndAdvance(entry, tail, this.#counters.totalChanges);
  }

  /** Ends the request without counting it. */
  discard(): void {
    this.#hasEnded = true;
  }

  /** Counts the request's last statement. A request that only compiles is counted only if it fails. */
  end(onlyCompiles = false): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    if (onlyCompiles && !this.#hasFailed) return;
    if (this.#isSendable || this.#waitReason !== 'commit') this.endWait();
    this.#entry = this.#entryOf(this.#request.sql.length);
    if (this.#entry !== undefined) this.#addToEntry(this.#entry, this.#counters.totalChanges);
  }

  #countAndAdvance(entry: StatisticsEntry | undefined, tail: number, totalChanges: number): void {
    if (entry !== undefined) this.#addToEntry(entry, totalChanges);
    this.#offset = tail;
    this.#changesBefore = totalChanges;
    this.#executionMs = this.#lockWaitMs = this.#commitWaitMs = 0;
    this.#cost = this.#statement = undefined;
  }

  /** Returns the statistics entry of the statement that ends at `end`, or undefined if the text is empty. */
  #entryOf(end: number): StatisticsEntry | undefined {
    const statement = this.#statement;
    const cached = statement?.statistics;
    if (cached instanceof StatisticsEntry && cached.sharedText !== undefined) return cached;
    const store = this.#store;
    let text = normalize(this.#request, this.#offset, end, statement?.usedColumns);
    if (text === '') return undefined;
    if (this.#cost === undefined && store.find(this.#database, text) === undefined) text = verbAndTableOf(text);
    const entry = store.entry(this.#database, text);
    if (statement !== undefined) statement.statistics = entry;
    return entry;
  }

  #addToEntry(entry: StatisticsEntry, totalChanges: number): void {
    entry.addCall(this.#executionMs);
    entry.lockWaitMs += this.#lockWaitMs;
    entry.commitWaitMs += this.#commitWaitMs;
    entry.rowsChanged += Math.max(0, totalChanges - this.#changesBefore);
    if (this.#hasFailed) entry.errors++;
    const work = this.#cost;
    if (work !== undefined) entry.addWork(this.#hasFailed ? { ...work, rows: 0 } : work);
  }
}
