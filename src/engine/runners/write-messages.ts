/** What a node and the threads for long writes send each other. */

import type { Claim, PageLimits, StoredChange, WrittenPages } from '../../pages/index.ts';
import type { ClientCounters, SqliteError, SqliteLimits } from '../../sqlite/index.ts';
import type { Failure, ReadJob, ReadStart, SpillOptions } from './read-messages.ts';

/** One autocommit write of a client, or a whole transaction in one SQL string. */
export interface WriteJob extends ReadJob {
  /** Position of the statement in the text. */
  readonly offset: number;
  /** The statement is a BEGIN, and the job runs up to and including the COMMIT. */
  readonly isTransaction: boolean;
  /** The number of parameters that earlier statements consumed. */
  readonly skippedParameters: number;
  /** `ExecutionMode` of the request. */
  readonly mode: 'prepare' | 'exec' | 'script' | 'query';
  readonly counters: ClientCounters;
  /** What the client may do, for the statements that were not compiled yet (`refusal.ts`). */
  readonly level: number;
  readonly database: { readonly key: string };
  /** The settings of the client's connection (`Connection.flags`). */
  readonly flags: number;
}

export interface WriteStart extends WriteJob, Pick<ReadStart, 'version'> {
  /** Lets the runner write to the page file. */
  readonly claim: Claim | undefined;
  /** Where the runner reports its progress (`write-meter.ts`). */
  readonly meter: Uint32Array;
  readonly mayShrink: boolean;
  /** The size of all other databases, in pages. */
  readonly otherPages: number;
  readonly limits: PageLimits;
}

/** How a write has ended. */
export interface WriteResult {
  readonly counters: ClientCounters;
  /** The settings of the client's connection afterwards. */
  readonly flags: number;
  readonly failure: Failure | undefined;
  /** The failure has left the transaction open. */
  readonly isOpen: boolean;
  /** The transaction needs the client's dedicated connection, and made no changes on the runner. */
  readonly isRefused: boolean;
  /** Offset in the text after the last statement that has run. */
  readonly tail: number;
  /** The number of parameters that the statements consumed. */
  readonly parameterCount: number;
  /** Undefined if the client gets no rows. */
  readonly rows: Uint8Array | undefined;
  /** Undefined if nothing was changed. With a FAIL clause a failed write can still have changes. */
  readonly changed: WrittenPages | StoredChange | undefined;
  readonly computedMs: number;
}

export type ToWriteRunner =
  | {
      readonly kind: 'begin';
      readonly limits: SqliteLimits;
      readonly spill: SpillOptions | undefined;
      readonly maxSpoolBytes: number;
      readonly maxSchemaBytes: number;
      /** Whether VACUUM and schema changes may exceed the time limit. */
      readonly exemptsMaintenance: boolean;
      readonly control: Int32Array;
      /** The temporary files of all these threads together, and the place of this thread (`SharedBudget`). */
      readonly tempUsed: Int32Array;
      readonly place: number;
    }
  /** Runs a write, with a time limit of `maxMs` (0 means none). The runner replies with one message. */
  | { readonly kind: 'run'; readonly job: number; readonly maxMs: number; readonly start: WriteStart };

export type FromWriteRunner = { readonly kind: 'done' } & WriteResult;

/** A write on a thread. Exactly one of `done` and `failed` is called, once. */
export interface RemoteWrite {
  readonly number: number;
  /** Called when the write begins. */
  start(): WriteStart;
  done(result: WriteResult): void;
  /** The thread has ended. The write has changed nothing. */
  failed(error: SqliteError): void;
}

/** Runs writes off the main thread. */
export interface LongWrites {
  /** False if threads cannot be started. Long writes then stay on the main thread, under its limits. */
  readonly isAvailable: boolean;
  /** Returns a number for a new write. */
  nextNumber(): number;
  /** Runs a write as soon as a thread is free. */
  start(write: RemoteWrite): void;
  /** Interrupts a running write. A queued write is dropped without a callback. */
  stop(write: RemoteWrite): void;
}
