/**
 * A short run of a whole node, in which the Nth disk operation fails or is the last before a crash, for N = 1, 2, 3 and
 * so on. One client writes in several ways and reads after each write. The node takes snapshots and shuts down cleanly.
 * After any fault, the restarted node must be usable, and must have every acknowledged write and no rejected one.
 *
 * A second variant keeps the database in the page file, and also fails each cold read.
 */

import { DqliteError, messageOf } from '../../src/base/lib/errors.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import {
  SQLITE_ERROR,
  SQLITE_FULL,
  SQLITE_IOERR,
  SQLITE_IOERR_READ,
  SQLITE_IOERR_NOT_LEADER,
} from '../../src/base/lib/sqlite-codes.ts';
import { PAGE_FILE } from '../../src/core/log/index.ts';
import { PAGE_SIZE } from '../../src/core/pages/index.ts';
import type { DiskFault, OperationKind, SimulatedFiles } from '../../src/base/simulation/index.ts';
import { History, INSERT, SCHEMA, SUMMARY, Violation } from './history.ts';
import { NodeWorld } from './node-world.ts';
import type { PageThresholds } from './paging.ts';
import type { SimulatedClient } from './simulated-client.ts';
import { verifyHistory } from './world.ts';

export interface SweepOptions {
  /** Only every Nth operation is tested. */
  readonly stride: number;
  /** How many outcomes of a power failure are checked for each operation. */
  readonly outcomes?: number;
  /** The database is in the page file, transactions spill, and the node has time to sweep and shrink the file. */
  readonly paged?: boolean;
}

const WRITES = 9;
/** A failed operation is retried every second, and may then take a while. */
const RECOVERY_MS = 5000;
const WRITING: readonly OperationKind[] = ['create', 'write', 'sync', 'truncate', 'rename', 'remove', 'syncDirectory'];
const PAGED: PageThresholds = { flushBytes: PAGE_SIZE, spillBytes: 8 * PAGE_SIZE, cacheBytes: 2 * PAGE_SIZE };
/** The node maintains its page file at its ticks. */
const UPKEEP_MS = 600;

class Life {
  readonly world: NodeWorld;
  readonly #random: SeededRandom;
  readonly #isPaged: boolean;
  #history = new History('x.db');
  hasTables = false;

  constructor(seed: number, isPaged = false) {
    const thresholds = isPaged ? PAGED : undefined;
    this.world = new NodeWorld({ seed, snapshotThreshold: 4, snapshotTrailing: 1, divideBytes: 8192, thresholds });
    this.#isPaged = isPaged;
    this.#random = new SeededRandom(seed);
  }

  get files(): SimulatedFiles {
    return this.world.host.files;
  }

  get history(): History {
    return this.#history;
  }

  /** Runs the node from startup to a clean shutdown. */
  async live(write: (client: SimulatedClient, number: number) => Promise<void>): Promise<void> {
    const { world } = this;
    await world.startHealing();
    const client = await world.connect(this.#history.name);
    for (let number = 0; number <= WRITES; number++) {
      await write(client, number);
      // A read does not need the log, so it works under any disk fault.
      if (this.hasTables) await this.read(client);
      if (this.#isPaged) await world.sleep(UPKEEP_MS);
    }
    client.close();
  }

  async read(client: SimulatedClient): Promise<void> {
    const floor = this.#history.newest;
    this.#history.sawSummary(await this.world.answered(client.query(SUMMARY), 'a read'), floor);
  }

  /** Creates the tables first, then writes transactions of all sizes. Rejects with the node's error. */
  async write(client: SimulatedClient, number: number): Promise<void> {
    if (number === 0) {
      try {
        await this.world.answered(client.exec(`BEGIN; ${SCHEMA} COMMIT`), 'the schema');
        this.hasTables = true;
      } catch (error) {
        await this.#rollBack(client);
        throw error;
      }
      return;
    }
    const transaction = this.#history.begin(this.#random, number % 4 === 3 ? 40_000 : 300);
    const values = this.#history.values(transaction);
    try {
      const place = await this.world.answered(
        number % 2 === 0
          ? client.exec(`BEGIN IMMEDIATE; ${INSERT}; COMMIT`, ...values)
          : client.exec(INSERT, ...values),
        `write ${number}`,
      );
      this.#history.acknowledge(transaction, place);
    } catch (error) {
      // These codes guarantee that nothing was written. With SQLITE_IOERR, the outcome is unknown.
      const code = error instanceof DqliteError ? error.sqliteCode : undefined;
      if (code === SQLITE_FULL || code === SQLITE_IOERR_READ) this.#history.refuse(transaction);
      await this.#rollBack(client);
      throw error;
    }
  }

  /** The client must roll back a transaction that the node has aborted. Error code 1 means that none is open. */
  async #rollBack(client: SimulatedClient): Promise<void> {
    try {
      await this.world.answered(client.exec('ROLLBACK'), 'ROLLBACK');
    } catch (error) {
      if (!(error instanceof DqliteError) || error.sqliteCode !== SQLITE_ERROR) throw error;
    }
  }

  /** Checks that the next two processes each have all data and are usable. */
  async check(): Promise<void> {
    const { world } = this;
    this.#history.life++;
    await world.start();
    await verifyHistory(world, this.#history);
    const client = await world.connect(this.#history.name);
    await this.write(client, 1);
    world.end('crash');
    this.#history.life++;
    await world.start();
    await verifyHistory(world, this.#history);
    const [failure] = world.failures;
    if (failure !== undefined) throw new Violation(`the node gave up: ${messageOf(failure)}`, { cause: failure });
  }

  /** Checks several possible outcomes of a crash of the current process. */
  async checkOutcomes(outcomes: number): Promise<void> {
    const { world } = this;
    const history = this.#history;
    const ended = world.host;
    for (let outcome = 0; outcome <= outcomes; outcome++) {
      if (outcome > 0) world.end('kill');
      world.host = outcome === 0 ? ended.kill() : ended.crash().restart();
      this.#history = history.clone();
      await this.check();
    }
  }
}

/** Crashes the process or the machine at every operation. Returns the number of operations. */
export async function sweepCrashes({ stride, outcomes = 2, paged }: SweepOptions): Promise<number> {
  for (let operation = 1, over = false; ; operation += stride) {
    const life = new Life(operation, paged);
    const { world, files } = life;
    files.stopAt(operation);
    let hasCrashed = false;
    try {
      // A crash during the last pause does not stop the client, which must not shut down the next process.
      const living = life
        .live((client, number) => life.write(client, number))
        .then(() => (hasCrashed ? undefined : world.close()));
      const finished = living.then(() => true);
      // Clients of a frozen process never get a response.
      finished.catch(() => {});
      over = (await world.scheduler.run(Promise.race([finished, files.stopped]))) === true;
      if (over) return operation;
      hasCrashed = true;
      await world.scheduler.run(life.checkOutcomes(outcomes));
    } catch (error) {
      throw new Error(`operation ${operation} (${files.lastOperation}): ${messageOf(error)}`, { cause: error });
    }
  }
}

/** The disk fails at every write operation, once or permanently. Returns the number of operations. */
export async function sweepFaults(
  code: DiskFault['code'],
  repeat: boolean,
  { stride, paged }: SweepOptions,
): Promise<number> {
  for (let at = 1; ; at += stride) {
    const life = new Life(at, paged);
    const { world, files } = life;
    files.inject({ code, at, repeat, kinds: WRITING });
    try {
      await world.scheduler.run(liveWithFault(life, code));
      if (files.failureCount === 0) return at;
      await world.scheduler.run(life.check());
    } catch (error) {
      const what = `${code} at ${at}${repeat ? ' and later' : ''} of those that write, last ${files.lastOperation}`;
      throw new Error(`${what}: ${messageOf(error)}`, { cause: error });
    }
  }
}

/** Each read of the page file fails in turn. Only the statement that needs the page may fail. Returns the number of reads. */
export async function sweepColdReads({ stride }: SweepOptions): Promise<number> {
  for (let at = 1; ; at += stride) {
    const life = new Life(at, true);
    const { world, files } = life;
    files.inject({ code: 'EIO', at, kinds: ['read'], file: PAGE_FILE });
    const retried = async (work: () => Promise<void>): Promise<void> =>
      work().catch((error: unknown) => {
        if (!(error instanceof DqliteError) || error.sqliteCode !== SQLITE_IOERR_READ) throw error;
        return work();
      });
    const read = life.read.bind(life);
    life.read = client => retried(() => read(client));
    try {
      await world.scheduler.run(
        world.unlessStopped(life.live((client, number) => retried(() => life.write(client, number)))),
      );
      if (files.failureCount === 0) return at;
      await world.scheduler.run(world.close().then(() => life.check()));
    } catch (error) {
      throw new Error(`EIO at read ${at} of the page file: ${messageOf(error)}`, { cause: error });
    }
  }
}

async function liveWithFault(life: Life, code: DiskFault['code']): Promise<void> {
  const { world, files } = life;
  let broken = false;
  const living = life.live(async (client, number) => {
    try {
      await life.write(client, number);
    } catch (error) {
      expectAnswer(error, code, broken);
      if (code === 'EIO') {
        broken = true;
        return;
      }
      if (life.hasTables) await life.read(client);
      files.heal();
      await world.answered(untilWritten(life, client, number), 'a write after there is space again', RECOVERY_MS);
    }
  });
  await world.unlessStopped(living);
  // The fault may hit the clean shutdown.
  await world.close(true);
  world.host.files.heal();
}

/** Closes a node that is waiting for space, at various times around its next retry. It must not touch the directory afterwards. */
export async function closeWhileFull(): Promise<void> {
  for (let delayMs = 998; delayMs < 1003; delayMs += 0.25) {
    const life = new Life(1);
    const { world } = life;
    const work = async (): Promise<void> => {
      await world.start();
      const client = await world.connect(life.history.name);
      await life.write(client, 0);
      life.files.inject({ code: 'ENOSPC', at: 1, repeat: true });
      await life.write(client, 1).catch((error: unknown) => expectAnswer(error, 'ENOSPC', false));
      await world.sleep(delayMs);
      await world.close(true);
    };
    await world.scheduler.run(work());
  }
}

/** A node that is killed while its disk is full restarts, serves reads, and writes once there is space. */
export async function startWhileFull(): Promise<void> {
  const life = new Life(1);
  const { world, history } = life;
  const refused = async (client: SimulatedClient, number: number): Promise<void> => {
    const isRefused = await life.write(client, number).then(
      () => false,
      (error: unknown) => {
        expectAnswer(error, 'ENOSPC', false);
        return true;
      },
    );
    if (!isRefused) throw new Violation('a write on a full disk was acknowledged');
  };
  const work = async (): Promise<void> => {
    await world.start();
    const first = await world.connect(history.name);
    for (let number = 0; number < 3; number++) await life.write(first, number);
    for (let start = 0; start < 3; start++) {
      world.end('kill');
      // Other programs take all space that the node frees.
      life.files.disk.capacity = 0;
      history.life++;
      await world.start();
      const client = await world.connect(history.name);
      await life.read(client);
      await refused(client, 1);
      await life.read(client);
    }
    const client = await world.connect(history.name);
    life.files.heal();
    await world.answered(untilWritten(life, client, 1), 'a write after there is space again', RECOVERY_MS);
    world.end('crash');
    await life.check();
  };
  await world.scheduler.run(work());
}

/** A full disk is reported as such, or as an error if even the log repair fails. After an error, the node steps down. */
function expectAnswer(error: unknown, code: DiskFault['code'], broken: boolean): void {
  const found = error instanceof DqliteError ? error.sqliteCode : undefined;
  const allowed: readonly number[] =
    code === 'ENOSPC'
      ? [SQLITE_FULL, SQLITE_IOERR]
      : broken
        ? [SQLITE_IOERR, SQLITE_IOERR_NOT_LEADER, SQLITE_ERROR]
        : [SQLITE_IOERR];
  // A transaction that cannot spill exceeds its memory limit, whatever is wrong with the disk.
  if (found === SQLITE_FULL && messageOf(error).includes('they cannot be written to disk')) return;
  if (found === undefined || !allowed.includes(found)) throw error;
}

async function untilWritten(life: Life, client: SimulatedClient, number: number): Promise<void> {
  for (;;) {
    try {
      await life.write(client, number);
      return;
    } catch (error) {
      expectAnswer(error, 'ENOSPC', false);
      await life.world.sleep(100);
    }
  }
}
