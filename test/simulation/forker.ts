/** Forks a database while clients write to it, and checks what each copy contains. */

import { forkInstantly } from '../../src/recovery/index.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { ClusterWorld } from './cluster-world.ts';
import { Violation } from './history.ts';
import { SimulatedClient } from './simulated-client.ts';

/** Each copy makes all later snapshots larger. */
const MAX_COPIES = 4;

export class Forker {
  /** The copies that were acknowledged. */
  readonly copies: string[] = [];
  readonly #world: ClusterWorld;
  readonly #source: string;
  #attempts = 0;

  constructor(world: ClusterWorld, source: string) {
    this.#world = world;
    this.#source = source;
  }

  /** Every second attempt copies the newest copy. Rejects with DqliteError or `Violation`. */
  async fork(): Promise<void> {
    if (this.#attempts === MAX_COPIES) throw new DqliteError('LIMIT', 'there are enough copies');
    const { clientHost: host, addresses: servers } = this.#world;
    const source = (this.#attempts % 2 === 1 ? this.copies.at(-1) : undefined) ?? this.#source;
    const database = `fork-${++this.#attempts}.db`;
    const entry = await forkInstantly(source, { host, servers, database });
    if (entry === undefined) throw new Violation(`the fork of ${source} was not instant`);
    this.copies.push(database);
    const client = await SimulatedClient.open(host.net, this.#world.leader()?.address ?? servers[0]!, database);
    await client.exec('UPDATE ballast SET bytes = zeroblob(9000) WHERE id = 1').finally(() => client.close());
  }
}
