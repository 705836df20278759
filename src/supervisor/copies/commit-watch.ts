/** Detects commits to one database, so that an unchanged database is not copied again. */

import type { Client, Reserved } from '../../client/index.ts';

export class CommitWatch {
  readonly #connect: () => Promise<Client>;
  #client: Client | undefined = undefined;
  #connection: Reserved | undefined = undefined;
  #connectionCount = 0;

  constructor(connect: () => Promise<Client>) {
    this.#connect = connect;
  }

  /** Returns a version string that changes whenever the database has a new commit. Rejects with DqliteError. */
  async version(): Promise<string> {
    const isNew = this.#connection === undefined;
    try {
      this.#client ??= await this.#connect();
      this.#connection ??= await this.#client.reserve();
      const row = await this.#connection.query<{ data_version: number }>('PRAGMA data_version').first();
      // Include the connection count, because `data_version` values are comparable only within one connection.
      return `${this.#connectionCount}:${row!.data_version}`;
    } catch (error) {
      await this.close();
      if (isNew) throw error;
      return this.version();
    }
  }

  async close(): Promise<void> {
    const client = this.#client;
    this.#connectionCount++;
    this.#client = this.#connection = undefined;
    await client?.close({ timeoutMs: 0 });
  }
}
