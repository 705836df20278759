/** A session with the leader, for imports and undo. */

import {
  acceptsFiles,
  LeaderAccess,
  Plan,
  Plans,
  STORED,
  type Parameter,
  type LeaderSession,
} from '../../client/internal.ts';
import type { Value } from '../../client/index.ts';
import type { Host } from '../../host/index.ts';

/** A database of a running cluster. */
export interface DatabaseAddress {
  readonly host: Host;
  readonly servers: readonly string[];
  readonly database: string;
}

/** Connects to the leader and opens a database, which is created if it does not exist. */
export async function connectServer({ host, servers, database }: DatabaseAddress): Promise<Server> {
  // Old schemas can contain double-quoted strings.
  return new Server(await new LeaderAccess(host, servers, true).openSession(database));
}

/** All methods reject with DqliteError. */
export class Server {
  readonly #session: LeaderSession;
  readonly #plans = new Plans();

  constructor(session: LeaderSession) {
    this.#session = session;
  }

  /** Runs a statement that returns no rows. Text parameters must not contain a NUL. */
  async exec(sql: string, parameters: readonly Parameter[] = []): Promise<void> {
    const plan = parameters.length === 0 ? new Plan(sql, { keepsComments: true }) : this.#plans.of(sql);
    await this.#session.execute({ plan, parameters }, STORED);
  }

  async rows(sql: string): Promise<Value[][]> {
    const { rows } = await this.#session.execute({ plan: this.#plans.of(sql), parameters: [] }, STORED);
    return rows as Value[][];
  }

  /** Releases free pages for use by other databases. Skipped on C dqlite, where VACUUM can break old versions. */
  async shrink(): Promise<void> {
    if (await acceptsFiles(this.#session.connection)) await this.exec('VACUUM');
  }

  close(): void {
    this.#session.close();
  }
}
