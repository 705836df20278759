/** A cluster on disks of limited size, and a client that knows what its table must contain. */

import assert from 'node:assert/strict';
import { MIB } from '../../../src/base/lib/bytes.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import { SQLITE_FULL } from '../../../src/base/lib/sqlite-codes.ts';
import { requestFork } from '../../../src/client/admin/requests.ts';
import { LeaderFinder } from '../../../src/client/transport/leader.ts';
import { hasReason } from '../../../src/protocol/wire/index.ts';
import { Violation } from '../history.ts';
import { LivenessWorld, RESUME_MS } from '../liveness/world.ts';
import type { SimulatedClient } from '../simulated-client.ts';
import type { Machine } from '../witness/world.ts';

const DATABASE = 'bulk';
export const FORK = 'fork';
/** Two rows fill a page, so deleting every second row changes many pages and frees none. */
export const ROWS_PER_MIB = 512;
const ROW_BYTES = 2000;
const RETRY_MS = 500;

export interface IdRange {
  readonly first: number;
  readonly last: number;
}

export class DiskWorld extends LivenessWorld {
  /** The rows according to the acknowledged writes. */
  readonly ids: Set<number> = new Set();
  /** The highest ID that a row can have. */
  lastId = 0;
  hasFork = false;

  /** Runs `script` on disks of these sizes in MiB. */
  runOn(sizes: readonly number[], script: () => Promise<void>): Promise<void> {
    this.paceMs = 3000;
    return this.run(async () => {
      for (const [i, { host }] of this.members.entries()) host.files.disk.capacity = Math.floor(sizes[i]! * MIB);
      await this.keepsWriting(2000);
      await this.createTable();
      await script();
    });
  }

  /** Only SQL fills these disks, which must stop no node. */
  override isExpectedFailure(): boolean {
    return false;
  }

  async fork(): Promise<boolean> {
    const connection = await new LeaderFinder(this.clientHost, [this.leader!.address], 1000).connect();
    try {
      await requestFork(connection, DATABASE, FORK);
      this.hasFork = true;
    } catch (error) {
      // A fork also needs all members.
      if (!(error instanceof DqliteError) || error.committed === 'unknown') throw error;
    }
    connection.close();
    return this.hasFork;
  }

  /** This must work at once, however full the disks are. */
  async deleteDatabase(name: string = DATABASE): Promise<void> {
    await Promise.all(this.members.map(machine => machine.start()));
    await this.findLagging(5000);
    const run = (): Promise<unknown> =>
      this.#onLeader(
        `deleting ${name}`,
        client => client.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT'),
        name,
      );
    await run().catch(async (error: unknown) => {
      // A leader that was just elected refuses until every member has told it its version, and a link can be slow.
      if (!(error instanceof DqliteError) || !hasReason(error, 'cannotShrink')) throw error;
      await this.sleep(RETRY_MS);
      await run();
    });
  }

  async createTable(): Promise<void> {
    await this.require('CREATE TABLE', () => this.write('CREATE TABLE t (id INTEGER PRIMARY KEY, n, body)'));
    this.ids.clear();
    this.lastId = 0;
  }

  /** Retries after a leadership transfer, which commits all executed writes first. */
  async #onLeader<Result>(
    what: string,
    call: (client: SimulatedClient) => Promise<Result>,
    database = DATABASE,
  ): Promise<Result> {
    for (;;) {
      if (!(await this.reaches(() => this.leader !== undefined, RESUME_MS)))
        throw new Violation(`no leader; ${this.usage}`);
      try {
        const client = await this.connect(database);
        return await this.answered(call(client), what).finally(() => client.close());
      } catch (error) {
        if (!(error instanceof DqliteError) || error.code !== 'NOT_LEADER') throw error;
      }
    }
  }

  /** Resolves with false if the disks have no space. Any other failure is a violation. */
  async write(sql: string): Promise<boolean> {
    try {
      await this.#onLeader(sql, client => client.exec(sql));
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      if (error.sqliteCode === SQLITE_FULL && !error.message.includes('disk failed')) return false;
      throw new Violation(`${sql}: ${error.message}; ${this.usage}`);
    }
  }

  async insert(rows: number): Promise<boolean> {
    const last = this.lastId + rows;
    const ids = `WITH RECURSIVE c(i) AS (SELECT ${this.lastId + 1} UNION ALL SELECT i + 1 FROM c WHERE i < ${last})`;
    const isWritten = await this.write(`INSERT INTO t ${ids} SELECT i, 2, randomblob(${ROW_BYTES}) FROM c`);
    while (isWritten && this.lastId < last) this.ids.add(++this.lastId);
    return isWritten;
  }

  update({ first, last }: IdRange): Promise<boolean> {
    return this.write(`UPDATE t SET n = 5 - n WHERE id BETWEEN ${first} AND ${last}`);
  }

  /** Deletes the rows whose ID is a multiple of `every`. */
  async delete({ first, last }: IdRange, every: number): Promise<boolean> {
    if (!(await this.write(`DELETE FROM t WHERE id % ${every} = 0 AND id BETWEEN ${first} AND ${last}`))) return false;
    for (let id = first; id <= last; id++) if (id % every === 0) this.ids.delete(id);
    return true;
  }

  /** Repeats a rejected write for this long, while the members make room. */
  async retry(write: () => Promise<boolean>, limitMs: number): Promise<boolean> {
    const endMs = this.scheduler.nowMs + limitMs;
    while (!(await write())) {
      if (this.scheduler.nowMs >= endMs) return false;
      await this.sleep(RETRY_MS);
    }
    return true;
  }

  async require(what: string, write: () => Promise<boolean>, limitMs = 60_000): Promise<void> {
    if (!(await this.retry(write, limitMs))) throw new Violation(`rejected for ${limitMs} ms: ${what}; ${this.usage}`);
  }

  async fillUp(): Promise<void> {
    for (const mib of [4, 0.5]) while (await this.retry(() => this.insert(mib * ROWS_PER_MIB), 3000));
  }

  async checkRows(): Promise<void> {
    const rows = await this.#onLeader('a read', client => client.query('SELECT count(*) FROM t'));
    assert.deepEqual(rows, [[BigInt(this.ids.size)]]);
    await this.verify();
  }

  /** Returns the members that do not apply everything that is committed now. */
  async findLagging(limitMs: number): Promise<Machine[]> {
    const index = Math.max(...this.members.map(({ replica }) => replica?.raft.commitIndex ?? 0));
    const isLagging = ({ replica }: Machine): boolean => (replica?.appliedIndex ?? 0) < index;
    await this.reaches(() => !this.members.some(isLagging), limitMs);
    return this.members.filter(isLagging);
  }

  /** Describes each member's disk in MiB. */
  get usage(): string {
    const mib = (bytes = 0): string => (bytes / MIB).toFixed(1);
    const describe = ({ name, host, replica }: Machine): string => {
      if (replica === undefined) return `${name} is down`;
      const { capacity, usedBytes } = host.files.disk;
      const { engine, log, raft } = replica;
      return (
        `${name} (${raft.role} at ${log.lastIndex}) uses ${mib(usedBytes)} of ${mib(capacity)}: ` +
        `data ${mib(engine.databaseBytes)}, log ${mib(log.bytesAfter(0))}, spare ${mib(raft.disk.spareBytes)}`
      );
    };
    return this.members.map(describe).join('; ');
  }
}

/** Runs a change that would otherwise give the machine an unlimited disk. */
export function keepingCapacity(machine: Machine, change: () => void): void {
  const { capacity } = machine.host.files.disk;
  change();
  machine.host.files.disk.capacity = capacity;
}
