/** What all simulated worlds share: time, a network, a client machine, and a deadline for every wait. */

import type { Logger } from '../../src/base/host/types.ts';
import { DqliteError, messageOf } from '../../src/base/lib/errors.ts';
import { SQLITE_FULL } from '../../src/base/lib/sqlite-codes.ts';
import {
  Scheduler,
  simulatedHost,
  SimulatedNetwork,
  randomStreamFor,
  type SimulatedHost,
} from '../../src/base/simulation/index.ts';
import { SCHEMA, Violation, type History } from './history.ts';
import type { SimulatedClient } from './simulated-client.ts';

/** An operation that takes longer than this is stuck, regardless of disk faults. */
const ANSWER_MS = 60_000;

/** Short, so that runs hit these timeouts. */
export const SHORT_TIMEOUTS = { busyTimeoutMs: 400, transactionIdleTimeoutMs: 500 };

export abstract class World {
  readonly scheduler: Scheduler = new Scheduler();
  readonly network: SimulatedNetwork;
  readonly clientHost: SimulatedHost;
  /** Receives every line of the trace. */
  readonly trace: (line: string) => void;
  /** Receives every log record, and the name of the node that wrote it. */
  onLog: (name: string, fields: object, message: string) => void = () => {};

  constructor(seed: number, trace: (line: string) => void, latencyMs?: (from: string, to: string) => number) {
    const { scheduler } = this;
    this.trace = trace;
    const random = randomStreamFor(seed, 'network');
    this.network = new SimulatedNetwork({ scheduler, random, ...(latencyMs === undefined ? {} : { latencyMs }) });
    this.clientHost = simulatedHost({ seed, scheduler, network: this.network, machine: 'clients' });
  }

  /** Connects to the node that serves the database. */
  abstract connect(database: string): Promise<SimulatedClient>;

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => void this.scheduler.schedule(ms, resolve));
  }

  /** Awaits work that must finish within the time limit. */
  async answered<Result>(work: Promise<Result>, what: string, limitMs: number = ANSWER_MS): Promise<Result> {
    let timer: { cancel(): void } | undefined;
    const late = new Promise<never>((_resolve, reject) => {
      timer = this.scheduler.schedule(limitMs, () =>
        reject(new Violation(`stuck: no end within ${limitMs} ms of simulated time: ${what}`)),
      );
    });
    try {
      return await Promise.race([work, late]);
    } finally {
      timer?.cancel();
    }
  }

  /** Fails the run because a node has stopped with an error that no injected fault explains. */
  crashed(name: string, error: unknown): void {
    this.scheduler.schedule(0, () => {
      throw new Violation(`${name} gave up: ${String(error)}`, { cause: error });
    });
  }

  /** Writes a node's log records to the trace. `note` receives their fields. */
  logger(name: string, note: (fields: object) => void = () => {}): Logger {
    const at =
      (level: string) =>
      (fields: object, message: string): void => {
        note(fields);
        this.onLog(name, fields, message);
        failOnViolation(this.scheduler, fields, message);
        this.trace(`${name} ${level}: ${message}`);
        if ('error' in fields) this.trace(`${name} cause: ${messageOf(fields.error)}`);
      };
    return { debug() {}, info: at('info'), warn: at('warn'), error: at('error'), fatal: at('fatal') };
  }
}

/** A node survives a violated archive or erasure invariant and only logs it. The error is thrown in an event, where no node can catch it. */
export function failOnViolation(scheduler: Scheduler, fields: object, message: string): void {
  if (!message.includes('invariant was violated')) return;
  scheduler.schedule(0, () => {
    throw new Violation(`${message}: ${JSON.stringify(fields)}`);
  });
}

/** Checks that the database contains everything in the history. Creates the tables if necessary. */
export async function verifyHistory(world: World, history: History): Promise<void> {
  const client = await world.connect(history.name);
  const [[tables]] = (await world.answered(client.query('SELECT count(*) FROM sqlite_schema'), 'SELECT')) as [[bigint]];
  if (tables === 0n) {
    if (history.newest > 0) throw new Violation(`${history.name} is empty`);
    await world.answered(makeTables(world, history.name), 'the schema');
  }
  await world.answered(history.verify(client), `verification of ${history.name}`);
  client.close();
}

/** A node that has started on a full disk rejects writes until its next retry, which happens every second. */
async function makeTables(world: World, database: string): Promise<void> {
  for (;;) {
    const client = await world.connect(database);
    try {
      await client.exec(`BEGIN; ${SCHEMA} COMMIT`);
      return;
    } catch (error) {
      if (!(error instanceof DqliteError) || error.sqliteCode !== SQLITE_FULL) throw error;
    } finally {
      client.close();
    }
    await world.sleep(100);
  }
}
