/** A session with the leader, as an import uses it. */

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

/** All methods reject with DqliteError. */
export interface Server {
  /** Runs a statement without rows. Text parameters must not contain a NUL. */
  exec(sql: string, parameters?: readonly Parameter[]): Promise<void>;
  /** Returns the rows of a query. */
  rows(sql: string): Promise<Value[][]>;
  /** Frees the pages of what was removed, for other databases. C servers are left alone: that could ruin old ones. */
  shrink(): Promise<void>;
  close(): void;
}

/** A database of a running cluster. */
export interface DatabaseAddress {
  readonly host: Host;
  readonly servers: readonly string[];
  readonly database: string;
}

/** Connects to the leader and opens a database, which is created if it does not exist. */
export async function connectServer(host: Host, servers: readonly string[], database: string): Promise<Server> {
  // Old databases have definitions with strings in double quotes.
  return new ConnectedServer(await new LeaderAccess(host, servers, true).openSession(database));
}

class ConnectedServer implements Server {
  readonly #session: LeaderSession;
  readonly #plans = new Plans();

  constructor(session: LeaderSession) {
    this.#session = session;
  }

  async exec(sql: string, parameters: readonly Parameter[] = []): Promise<void> {
    const plan = parameters.length === 0 ? new Plan(sql, { keepsComments: true }) : this.#plans.of(sql);
    await this.#session.execute({ plan, parameters }, STORED);
  }

  async rows(sql: string): Promise<Value[][]> {
    const { rows } = await this.#session.execute({ plan: this.#plans.of(sql), parameters: [] }, STORED);
    return rows as Value[][];
  }

  async shrink(): Promise<void> {
    if (await acceptsFiles(this.#session.connection)) await this.exec('VACUUM');
  }

  close(): void {
    this.#session.close();
  }
}
