/** The table in which each supervisor records its application, its files, and why it has suspended the application. */

import type { Client } from '../client/index.ts';
import { CATALOG_DATABASE } from './catalog.ts';
import type { FilesOptions } from './options.ts';

const SCHEMA =
  'CREATE TABLE IF NOT EXISTS machine (address TEXT PRIMARY KEY, application TEXT, paths TEXT, suspension TEXT)';

export interface MachineRow {
  readonly address: string;
  readonly application: string;
  /** The machine's value of DQLITE_REPLICATE. */
  readonly paths: string;
  readonly suspension: string | null;
}

export class MachineTable {
  readonly #client: Client;
  readonly #address: string;

  /** Opens the table and upserts this machine's row. An existing suspension survives a supervisor restart. */
  static async open(options: FilesOptions, application: string): Promise<MachineTable> {
    const client = await options.connect(CATALOG_DATABASE);
    const { address } = options.node;
    try {
      await client.exec(SCHEMA);
      await client.exec(
        'INSERT INTO machine VALUES (?, ?, ?, NULL) ON CONFLICT DO UPDATE SET application = excluded.application, paths = excluded.paths',
        [address, application, String(options.files)],
      );
      return new MachineTable(client, address);
    } catch (error) {
      await client.close({ timeoutMs: 0 });
      throw error;
    }
  }

  private constructor(client: Client, address: string) {
    this.#client = client;
    this.#address = address;
  }

  async rows(): Promise<MachineRow[]> {
    return [...(await this.#client.query<MachineRow>('SELECT * FROM machine ORDER BY address'))];
  }

  async setSuspension(reason: string | null): Promise<void> {
    await this.#client.exec('UPDATE machine SET suspension = ? WHERE address = ?', [reason, this.#address]);
  }

  close(): Promise<void> {
    return this.#client.close({ timeoutMs: 0 });
  }
}
