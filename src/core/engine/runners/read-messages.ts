/** The messages between a node's main thread and its read runners (worker threads). */

import {
  SqlError,
  type ClientCounters,
  type ReadDependencies,
  type SqliteLimits,
  type StatementCost,
} from '../../sqlite/index.ts';
import type { SharedVersion } from '../../pages/index.ts';
import type { JsonFormat } from '../rows/form.ts';
import type { ScanEvidence } from '../statistics/index-advice.ts';
import type { ExecutionMode } from '../text/execution-mode.ts';
import type { ExecutionRequest } from '../rows/request.ts';

/** About how many bytes of rows a client gets at a time. */
export const CHUNK_SIZE: number = 64 * 1024;

/** A read that runs on a runner, from its first row to its last. */
export interface ReadJob {
  readonly sql: Uint8Array;
  readonly key: string;
  readonly strictNames: boolean;
  /** The bytes of a `ParameterTuple`, and their schema. */
  readonly parameters: { readonly bytes: Uint8Array; readonly schema: number } | undefined;
  /** Set for HTTP clients, and undefined for dqlite's protocol. */
  readonly form: JsonFormat | undefined;
  /** Whether the client wants values as SQLite stores them, without conversion by declared column type. */
  readonly storedValues: boolean;
  /** The time that SQL sees, for example in `datetime('now')`. */
  readonly wallMs: number;
  /** The zone for 'localtime' and 'utc', if the client has set one. */
  readonly timeZone?: string | undefined;
  /** The settings of the client's connection (`SqlConnection.flags`), if it has one. */
  readonly flags?: number;
  /** The values of `changes()` and its relatives, if the statement may read them. */
  readonly counters?: ClientCounters;
  /** The mode of the client's request. The default is `query`. */
  readonly mode?: ExecutionMode;
  /** The number of parameters that earlier statements of a script consumed. */
  readonly usedParameters?: number;
  /** A limit for this read's rows that is lower than the node's `maxRowBytes`. */
  readonly maxRowBytes?: number;
  /** Whether the client holds the write lock, so that writers wait for this read. */
  readonly holdsWriteLock?: boolean;
  /** Whether the runner records what the query reads, and sends it as `dependencies` with the last chunk. */
  readonly recordsReads?: boolean;
  /** Whether the statement checks an uploaded file. A compile error is then reported as SQLITE_NOTADB or SQLITE_CORRUPT. */
  readonly checksFile?: boolean;
  /** If set, the runner explains the normalized statement in `sql` instead of running it, and sends the `Explanation` as JSON. */
  readonly explains?: ScanEvidence;
}

export interface ReadStart extends ReadJob {
  readonly version: SharedVersion;
  readonly databaseKey: string;
  /** See `PinnedVersion`. */
  readonly schemaKey: string | undefined;
  /** The number of rows that the client already has. */
  readonly skippedRows: number;
}

/** Slots in the memory that a runner shares with its node. Unlike messages, these signals work while a statement runs. */
export const CONTROL_SLOT = {
  /** Written by the node: the number of the job that must stop now. */
  stoppedJob: 0,
  /** Written by the runner: the number of its current job. */
  currentJob: 1,
  /** Written by the runner: the number of times it has read its clock. */
  clockReads: 2,
  /** Written by the runner: the number of a job that has no time limit. */
  unlimitedJob: 3,
  size: 4,
} as const;

/** Where temporary files spill to disk, and at what size. */
export interface SpillOptions {
  readonly directory: string;
  readonly afterBytes: number;
}

/** Lets a runner produce chunks until it has `maxBytes`. The buffer moves to the runner, and back in a `ChunkBatch`. */
export interface BatchRequest {
  readonly buffer: ArrayBuffer;
  readonly maxBytes: number;
}

/** Consecutive chunks in one buffer, possibly none. It never has the last chunk. */
export interface ChunkBatch {
  readonly kind: 'batch';
  readonly buffer: ArrayBuffer;
  /** The offset at which each chunk ends. */
  readonly ends: number[];
  /** The number of rows so far, including skipped ones. Undefined without chunks. */
  rows: number | undefined;
}

export type ToReadRunner =
  | {
      readonly kind: 'begin';
      readonly limits: SqliteLimits;
      readonly spill: SpillOptions | undefined;
      readonly maxRowBytes: number;
      readonly control: BigInt64Array;
    }
  /** Requests the next chunk of a result. The first request includes `start`. */
  | {
      readonly kind: 'run';
      readonly job: number;
      readonly maxMs: number;
      readonly start?: ReadStart | undefined;
      readonly batch?: BatchRequest | undefined;
      /** Whether the client is more than a chunk behind the requested rows. A large row must then wait. */
      readonly isReadAhead: boolean;
    }
  /** The client wants no more rows. */
  | { readonly kind: 'drop'; readonly job: number }
  | { readonly kind: 'closeIdle'; readonly databaseKey: string };

/** An SqlError as plain data. */
export interface RunnerFailure {
  readonly code: number;
  readonly message: string;
  readonly offset: number;
  readonly reason?: SqlError['reason'];
}

export const errorOf = ({ code, message, offset, reason }: RunnerFailure): SqlError =>
  new SqlError(code, message, offset, reason);

/** A runner sends this if its SQLite instance is broken. The node then terminates the thread. */
export interface SqliteCrashMessage {
  readonly kind: 'broken';
  readonly message: string;
}

interface ReadProgress {
  /** Complete messages. After a failure, those that precede it. */
  readonly bytes: Uint8Array;
  /** The number of rows so far, including skipped ones. */
  readonly rows: number;
  readonly work?: StatementCost | undefined;
}

interface ReadChunk extends ReadProgress {
  readonly kind: 'piece';
  readonly isLast: boolean;
  readonly isBeforeLargeRow?: boolean;
  /** The CPU time spent on this request. */
  readonly computedMs: number;
  /** Whether running the statement again at the same version returns the same rows in the same order. */
  readonly isRepeatable: boolean;
  readonly dependencies: ReadDependencies | undefined;
}

interface ReadFailure extends ReadProgress, RunnerFailure {
  readonly kind: 'failed';
}

export type ReadOutcome = ReadChunk | ReadFailure;

/** A runner replies to each `run` with one message. */
export type ReadReply = ReadOutcome & {
  /** The size of SQLite's memory. */
  readonly memoryBytes: number;
  /** The chunks that precede `bytes`. A batch that is due during a slow step comes in an earlier message instead. */
  readonly batch: ChunkBatch | undefined;
};

/** `ready` is the reply to `begin`. */
export type FromReadRunner = ReadReply | ChunkBatch | { readonly kind: 'ready' };

/** Builds a runner job from a request. Copies the SQL and parameters, because they are views of a larger message. */
export function readJobOf(
  { sql, key, strictNames, parameters, form, mode, timeZone }: ExecutionRequest,
  storedValues: boolean,
  wallMs: number,
): ReadJob {
  const tuple =
    parameters === undefined
      ? undefined
      : { bytes: parameters.bytes.slice(parameters.start), schema: parameters.schema };
  const json = form === undefined ? undefined : { parameters: form.parameters, style: form.style };
  return { sql: sql.slice(), key, strictNames, parameters: tuple, form: json, mode, storedValues, wallMs, timeZone };
}
