/** Runs an `IndexWorkload` on every execution path, and records each outcome by an id in the table `ledger`. */

import { DqliteError, type Client } from '../../../src/client/index.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import type { IndexWorkload } from '../../core/engine/online-index/workload.ts';
import type { ClusterWorld } from '../cluster-world.ts';
import { clientOf } from '../feed-simulation.ts';
import { SimulatedApplication } from '../simulated-application.ts';

export const LEDGER_SCHEMA = 'CREATE TABLE ledger (id INTEGER PRIMARY KEY, note)';

/** Resolves with the `committed` property of the error, or with true. */
type Write = (ledgerSql: string) => Promise<unknown>;

export class Writers {
  readonly #world: ClusterWorld;
  readonly #random: SeededRandom;
  readonly #count: (what: string) => void;
  readonly #paths = new Map<string, Write>();
  readonly #clients: Client[] = [];
  readonly #application: SimulatedApplication;
  readonly #outcomes = new Map<number, unknown>();
  #lastId = 0;

  constructor(world: ClusterWorld, random: SeededRandom, workload: IndexWorkload, count: (what: string) => void) {
    this.#world = world;
    this.#random = random;
    this.#count = count;
    const add = (path: string, write: (db: Client, ledgerSql: string) => PromiseLike<unknown>): void => {
      const db = clientOf(world);
      this.#clients.push(db);
      this.#paths.set(path, async sql => write(db, sql).then(() => true, committedOf));
    };
    // Statements that arrive together form a write group.
    add('statement', (db, sql) => Promise.all([db.exec(workload.write(false)).catch(committedOf), db.exec(sql)]));
    add('script', (db, sql) => db.exec(`BEGIN; ${workload.write(false)}; ${sql}; COMMIT`));
    for (const mode of ['immediate', 'lazy', 'concurrent'] as const) {
      add(mode, (db, sql) => {
        const change = workload.write(false);
        const work = async (tx: Pick<Client, 'exec'>): Promise<void> => {
          await tx.exec(sql);
          await world.sleep(random.below(10));
          await tx.exec(change);
        };
        return db.transaction(work, { mode });
      });
    }
    const role = random.pick(['primary', 'secondary'] as const);
    this.#application = new SimulatedApplication(world, random.pick(world.members), role, 'app', count);
    this.#paths.set('synchronous', async sql => {
      const statements = [[sql], [workload.write(false)]] as const;
      const answer = await this.#application.execute({ statements, isTransaction: true, pauseMs: random.below(10) });
      if (answer?.error?.message.includes('malformed') === true) throw new Error(answer.error.message);
      return answer === undefined ? 'unknown' : answer.error === undefined || answer.error.committed;
    });
  }

  /** Writes on all paths until `work` has ended. */
  async during<T>(work: Promise<T>): Promise<T> {
    const maxPauseMs = this.#random.pick([100, 300, 600]);
    let isOver = false;
    const loops = [...this.#paths.keys()].map(async path => {
      for (let writes = 0; !isOver; writes++) {
        // Slow down during long outages, which would otherwise take most of the real time.
        await this.#world.sleep(this.#random.below(maxPauseMs) + writes ** 2);
        await this.#write(path);
      }
    });
    return (await Promise.all([work.finally(() => (isOver = true)), ...loops]))[0];
  }

  async writeOnEachPath(): Promise<void> {
    await Promise.all([...this.#paths.keys()].map(path => this.#write(path)));
  }

  async #write(path: string): Promise<void> {
    const id = ++this.#lastId;
    const sql = `INSERT INTO ledger VALUES (${id}, printf('%d %.300c', ${this.#random.below(1000)}, 'n'))`;
    this.#outcomes.set(id, 'unknown');
    const committed = await this.#paths.get(path)!(sql);
    if (this.#outcomes.has(id)) this.#outcomes.set(id, committed);
    if (committed === true) this.#count(`writes: ${path}`);
  }

  /** Must be called after the database was replaced. Only the writes in `kept`, and those that start later, must exist. */
  forgetExcept(kept: ReadonlySet<number>): void {
    for (const id of this.#outcomes.keys()) if (!kept.has(id)) this.#outcomes.delete(id);
  }

  /** Returns the writes whose outcome contradicts the stored ids. */
  contradictions(stored: ReadonlySet<number>): string[] {
    return [...this.#outcomes]
      .filter(([id, committed]) => committed === !stored.has(id))
      .map(([id, committed]) => `${committed ? 'acknowledged, but lost' : 'rejected, but stored'}: ${id}`);
  }

  async close(): Promise<void> {
    this.#application.close();
    await Promise.all(this.#clients.map(db => db.close()));
  }
}

function committedOf(error: unknown): unknown {
  if (!(error instanceof DqliteError) || error.message.includes('malformed')) throw error;
  return error.committed;
}
