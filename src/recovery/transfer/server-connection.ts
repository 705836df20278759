/** A session with the leader, for imports and undo. */

import { isDqliteNode, LeaderAccess, ParsedSql, ParsedSqlCache, STORED_FORMAT } from '../../client/internal.ts';
import type { LeaderSession } from '../../client/internal.ts';
import type { Value, Parameter } from '../../client/index.ts';
import type { Host } from '../../base/host/index.ts';
import { encodeUtf8, ByteReader } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { decodeCommand, type FramesCommand } from '../../core/disk-format/index.ts';
import { buildInserts } from './insert.ts';
import type { SourceValue } from './source-database.ts';

/** An entry in the log of a cluster. */
export interface LogPosition {
  readonly cluster: string;
  readonly index: number;
  readonly term: number;
}

interface LogSlice {
  readonly commands: readonly FramesCommand[];
  readonly end: LogPosition;
  /** The leader's commit index. */
  readonly commitIndex: number;
}

/** A database of a running cluster. */
export interface DatabaseAddress {
  readonly host: Host;
  readonly servers: readonly string[];
  readonly database: string;
  /** The epoch of the supervised application that is writing, if any. See `ConnectOptions`. */
  readonly epoch?: string | undefined;
}

/** Connects to the leader and opens a database, which is created if it does not exist. */
export async function connectToLeader({
  host,
  servers,
  database,
  epoch,
}: DatabaseAddress): Promise<TransferConnection> {
  // Allow double-quoted string literals, because old schemas can contain them.
  return new TransferConnection(await new LeaderAccess(host, servers, true).openSession(database, undefined, epoch));
}

/** All methods reject with DqliteError. */
export class TransferConnection {
  readonly #session: LeaderSession;
  readonly #sqlCache = new ParsedSqlCache();

  constructor(session: LeaderSession) {
    this.#session = session;
  }

  /** Runs a statement that returns no rows. Text parameters must not contain a NUL. */
  async exec(sql: string, parameters: readonly Parameter[] = []): Promise<void> {
    const plan = parameters.length === 0 ? new ParsedSql(sql, { keepsComments: true }) : this.#sqlCache.of(sql);
    await this.#session.execute({ plan, parameters }, STORED_FORMAT);
  }

  /** Inserts rows with as few statements as possible. `insert` is the statement up to VALUES. */
  async insert(insert: string, columnCount: number, rows: Iterable<SourceValue[]>): Promise<void> {
    for (const { sql, parameters } of buildInserts({ insert, columnCount }, rows)) await this.exec(sql, parameters);
  }

  async rows(sql: string): Promise<Value[][]> {
    const { rows } = await this.#session.execute({ plan: this.#sqlCache.of(sql), parameters: [] }, STORED_FORMAT);
    return rows as Value[][];
  }

  /** Whether `readLog` may be called. C dqlite 1.11.1 never responds to a request that it does not know. */
  get canReadLog(): boolean {
    return this.#session.isDqliteNode;
  }

  /** Reads the next committed commands of a database. Returns undefined if the server cannot or may not send them. */
  async readLog(database: string, after: LogPosition): Promise<LogSlice | undefined> {
    const request = { kind: 'log', ...after, name: encodeUtf8(database) } as const;
    const answer = await this.#session.connection.call(request).catch((error: unknown) => {
      if (!(error instanceof DqliteError) || error.sqliteCode === undefined) throw error;
    });
    if (answer?.kind !== 'log') return undefined;
    const commands: FramesCommand[] = [];
    for (const reader = new ByteReader(answer.commands); reader.remaining > 0;) {
      const command = decodeCommand(reader.slice(reader.safeUint64('size'), 'command'));
      if (command.kind === 'frames') commands.push(command);
    }
    return { commands, end: { ...after, index: answer.index, term: answer.term }, commitIndex: answer.committed };
  }

  /** Runs VACUUM to release free pages to other databases. Skipped on C dqlite, where it can break old versions. */
  async shrink(): Promise<void> {
    if (await isDqliteNode(this.#session.connection)) await this.exec('VACUUM');
  }

  close(): void {
    this.#session.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}
