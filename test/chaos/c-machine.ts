/**
 * A machine that runs C dqlite. It has the highest weight, so it is a standby unless no other member can replace a voter.
 * It cannot join by itself, so it keeps its id, its address and its directory.
 *
 * It gets all faults except those that change its directory or address, and must hold the same rows after each round. A
 * C leader does not confirm its reads, so the history-checking clients connect only to the other nodes, and the
 * applications run no statements.
 */

import { mkdirSync } from 'node:fs';
import { administer, DqliteError, type Cluster } from '../../src/client/index.ts';
import type { ClusterStatus } from '../../src/client/cluster/index.ts';
import { Machine, type MachineOptions } from './machine.ts';

const ID = 1001n;
const WEIGHT = 1000n;
const WEIGHT_MS = 2000;
const SNAPSHOT_THRESHOLD = 1000;

export class CMachine extends Machine {
  readonly #program: string;

  /** `options.main` is the compiled `c-node.c`. */
  constructor(options: MachineOptions) {
    super(options);
    this.#program = options.main;
  }

  override get id(): bigint {
    return ID;
  }

  protected override command(): string[] {
    return [this.#program, this.directory, String(ID), this.address, String(SNAPSHOT_THRESHOLD)];
  }

  override async start(): Promise<void> {
    mkdirSync(this.directory, { recursive: true });
    await super.start();
    await this.#setWeight();
  }

  async #setWeight(): Promise<void> {
    const { address } = this;
    try {
      await administer({ servers: [address] }).weight(WEIGHT, address, { timeoutMs: WEIGHT_MS });
    } catch (error) {
      // A partition can separate the machine from this process.
      if (!(error instanceof DqliteError)) throw error;
    }
  }

  /** The program does not handle SIGTERM. */
  override stop(): Promise<void> {
    return this.kill();
  }

  /** Returns whether the node receives another member's log. Adds a missing node, and transfers a leader's role. */
  async follows(admin: Cluster, { members }: ClusterStatus): Promise<boolean> {
    const member = members.find(({ id }) => id === ID);
    if (member !== undefined && member.state !== 'leader') return member.role !== 'spare';
    try {
      await (member === undefined ? admin.add({ id: ID, address: this.address, role: 'spare' }) : admin.transfer(0n));
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
    }
    return false;
  }
}
