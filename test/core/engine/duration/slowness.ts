/**
 * Makes statements slow by advancing the simulated clocks while SQLite steps them. A delay belongs to an SQL text, so it applies
 * on every thread, and again in each restart and replay.
 */

import type { SqlStatement } from '../../../../src/core/sqlite/index.ts';
import { CompiledStatement } from '../../../../src/core/sqlite/statement.ts';
import type { EngineWorld } from '../../../support/engine/engine-world.ts';
import type { Delay, Request } from './program.ts';

/** `long` is more than twice `maxStepMs`, because the engine extends the deadline once if it suspects a suspension. */
const TOTAL_MS = { moderate: 330, long: 4800, starved: 4800 };
/** The ticks of `starved` are too short to be taken for a suspension. */
const TICK_MS = { moderate: 110, long: 600, starved: 190 };
/**
 * A simulated runner computes its reply at once and only delays it, so it cannot react to an INTERRUPT. It must therefore
 * finish before the watchdog would terminate it.
 */
const MAX_INTERRUPTED_RUNNER_MS = 2500;
/** Frequent clock checks let cheap statements stand in for long ones. */
const INSTRUCTIONS_PER_CLOCK_CHECK = 40;
const STARVED_REPLAY: Delay = { strength: 'starved', afterRows: 0, afterTicks: 0, isSudden: false };

/** One execution of a statement. */
interface Execution {
  readonly delay: Delay | undefined;
  readonly isOnMainThread: boolean;
  rows: number;
  ticks: number;
  spentMs: number;
}

export class Slowness {
  /** Called when a runner starts a read that has a delay. */
  onRunnerRead: () => void = () => {};
  /** Removes the hook from SQLite's statements. */
  readonly uninstall: () => void;
  readonly #world: EngineWorld;
  readonly #delays = new Map<string, Delay | undefined>();
  readonly #executions = new WeakMap<SqlStatement, Execution>();
  #request: Request | undefined = undefined;
  #current: Execution | undefined = undefined;
  #mainCpuMs = 0;
  /** The time at which the main thread's last delay ended. */
  #mainBusyUntilMs = 0;
  /** The time that the next clock read of a runner adds. */
  #runnerDebtMs = 0;

  constructor(world: EngineWorld) {
    this.#world = world;
    this.#hookClocks();
    this.uninstall = this.#hookStatements();
  }

  /** Sets the delays for a request. Those of earlier requests remain, for replays. */
  beginRequest(request: Request): void {
    this.#request = request;
    for (const { sql, delay } of request.statements) this.#delays.set(sql, delay);
  }

  endTransaction(): void {
    this.#delays.clear();
  }

  #hookClocks(): void {
    const { clock, threads, engine } = this.#world;
    Object.assign(engine.sqlite.environment, {
      computedMs: () => this.#mainCpuMs,
      monotonicMs: () => {
        this.#tick();
        return clock.nowMs;
      },
    });
    threads.clockReadMs = () => {
      this.#tick();
      const ms = this.#runnerDebtMs;
      this.#runnerDebtMs = 0;
      return ms;
    };
    // Without this, the clock would step back after a timer that runs a slow statement.
    const pass = clock.pass.bind(clock);
    clock.pass = ms => {
      pass(ms);
      clock.nowMs = Math.max(clock.nowMs, this.#mainBusyUntilMs);
    };
  }

  /** Wraps the prototype, because the SQLite instances of runners are private. Returns a function that restores it. */
  #hookStatements(): () => void {
    const { prototype } = CompiledStatement;
    const { stepAgain, reset } = prototype;
    const step = this.#step.bind(this);
    const executions = this.#executions;
    prototype.stepAgain = function (this: SqlStatement) {
      return step(this, () => stepAgain.call(this));
    };
    prototype.reset = function (this: SqlStatement) {
      executions.delete(this);
      return reset.call(this);
    };
    return () => void Object.assign(prototype, { stepAgain, reset });
  }

  #step(statement: SqlStatement, step: () => number): number {
    const execution = this.#executions.get(statement) ?? this.#start(statement);
    const outer = this.#current;
    this.#current = execution;
    if (execution.rows === 0 || execution.delay?.isSudden) this.#tick();
    if (execution.delay !== undefined) statement.connection.checkClockEvery(INSTRUCTIONS_PER_CLOCK_CHECK);
    try {
      return step();
    } finally {
      if (execution.delay !== undefined) statement.connection.checkClockEvery();
      execution.rows++;
      this.#current = outer;
    }
  }

  #start(statement: SqlStatement): Execution {
    const { sqlite } = statement.connection;
    const sql = (sqlite.heap.string(sqlite.exports.sqlite3_sql(statement.pointer)) ?? '').replace(/^[\s;]+|;$/g, '');
    const isOnMainThread = sqlite === this.#world.engine.sqlite;
    const delay = isOnMainThread && this.#isStarvedReplay(sql) ? STARVED_REPLAY : this.#delays.get(sql);
    if (!isOnMainThread && statement.isReadOnly && delay !== undefined) this.onRunnerRead();
    sqlite.vfs.faultHook ??= () => {
      // A gradual delay passes only at clock checks. The engine would take a jump between two of them for a suspension.
      if (this.#current?.delay?.isSudden) this.#tick();
      return undefined;
    };
    const execution = { delay, isOnMainThread, rows: 0, ticks: 0, spentMs: 0 };
    this.#executions.set(statement, execution);
    return execution;
  }

  #isStarvedReplay(sql: string): boolean {
    if (this.#request?.starvesReplay !== true || !this.#delays.has(sql)) return false;
    return this.#request.statements.every(statement => statement.sql !== sql);
  }

  #tick(): void {
    const execution = this.#current;
    if (execution?.delay === undefined) return;
    const { strength, afterRows, afterTicks, isSudden } = execution.delay;
    if (execution.rows < afterRows || execution.ticks++ < afterTicks) return;
    const isCapped = !execution.isOnMainThread && this.#request?.interruptAfterMs !== undefined;
    const totalMs = Math.min(TOTAL_MS[strength], isCapped ? MAX_INTERRUPTED_RUNNER_MS : Infinity);
    const ms = Math.min(totalMs - execution.spentMs, isSudden ? Infinity : TICK_MS[strength]);
    const cpuMs = strength === 'starved' ? 0 : ms;
    execution.spentMs += ms;
    if (execution.isOnMainThread) {
      this.#world.clock.nowMs += ms;
      this.#mainBusyUntilMs = this.#world.clock.nowMs;
      this.#mainCpuMs += cpuMs;
    } else {
      // A simulated runner's clock is its CPU time.
      this.#runnerDebtMs += cpuMs;
    }
  }
}
