/** The messages between a node's main thread and its write runners (worker threads). */

import type {
  SharedSlotState,
  PageLimits,
  PageQuota,
  SpaceUsage,
  StoredChange,
  PackedPages,
} from '../../pages/index.ts';
import type { ClientCounters, TimeAndSeed, SqlError, SqliteLimits, StatementCost } from '../../sqlite/index.ts';
import type { SpoolLimits } from '../rows/row-size.ts';
import type { StatementDescription } from '../rows/form.ts';
import type { ScriptCost } from '../statistics/meter.ts';
import type { ExecutionMode } from '../text/execution-mode.ts';
import type { RunnerFailure, ReadJob, ReadStart, SpillOptions } from './read-messages.ts';
import type { ForeignKeyGuard } from '../failure.ts';

/** One autocommit write of a client. */
export interface WriteJob extends ReadJob {
  /** The byte offset of the statement in the SQL string. */
  readonly offset: number;
  readonly usedParameters: number;
  readonly mode: ExecutionMode;
  readonly counters: ClientCounters;
  /** The client's `PERMISSION_LEVEL`, which the runner checks for each statement that it compiles (`rejections.ts`). */
  readonly level: number;
  readonly database: { readonly key: string };
  /** The settings of the client's connection (`SqlConnection.flags`). */
  readonly flags: number;
  readonly foreignKeyGuard: ForeignKeyGuard;
  readonly autoVacuumMode: string | undefined;
}

/** The version that a write starts from, and its limits. */
export interface WriteBase extends Pick<ReadStart, 'version'> {
  /** The shared state through which the runner claims free slots, so that it can write to the page file. */
  readonly claim: SharedSlotState | undefined;
  /** Where the runner reports its progress (`write-meter.ts`). */
  readonly meter: Uint32Array;
  readonly mayShrink: boolean;
  /** The size of all other databases, in pages. */
  readonly otherDatabasePages: number;
  readonly limits: PageLimits;
  readonly quota: PageQuota | undefined;
}

export type WriteStart = WriteJob & WriteBase;

export interface WriteResult {
  readonly counters: ClientCounters;
  /** The settings of the client's connection after the write. */
  readonly flags: number;
  readonly failure: RunnerFailure | undefined;
  /** The offset in the SQL at which the last executed statement ends. */
  readonly tail: number;
  /** The number of parameters that it consumed. */
  readonly parameterCount: number;
  /** Undefined if the client gets no rows. */
  readonly rows: Uint8Array | undefined;
  /** Undefined if nothing was changed. With a FAIL clause a failed write can still have changes. */
  readonly changed: ((PackedPages | StoredChange) & { readonly usage: SpaceUsage }) | undefined;
  readonly computedMs: number;
  /** The work counters of the last statement. Undefined if it did not compile. */
  readonly work?: StatementCost | undefined;
}

/** A statement of a transaction, with every input to its result other than the database contents. */
export interface TransactionStatement {
  readonly job: ReadJob;
  readonly mode: ExecutionMode;
  /** The byte offset of the statement in the SQL string. */
  readonly offset: number;
  /** The number of parameters that earlier statements consumed. */
  readonly usedParameters: number;
  readonly timeAndSeed: TimeAndSeed;
  /** The rowid of an INSERT's first row, unless SQLite has chosen it. */
  firstRowid?: number | undefined;
  /** The client's counters before the statement. */
  readonly counters: ClientCounters;
  /** The settings of the client's connection (`SqlConnection.flags`). */
  readonly flags: number;
  readonly foreignKeyGuard: ForeignKeyGuard;
}

/** What a replay of a statement must reproduce. */
export interface ReplayCheck {
  /** A digest of the result that the client has received. */
  readonly resultDigest: string;
  /** See `ChangesDigest`. Undefined if it was not computed. */
  readonly changesDigest: string | undefined;
  /** `last_insert_rowid()` after the statement. Undefined if it failed. */
  readonly rowid: bigint | undefined;
}

export interface RecordedStatement {
  readonly input: TransactionStatement;
  readonly check: ReplayCheck;
}

export interface RunAction extends Omit<TransactionStatement, 'job' | 'timeAndSeed'> {
  readonly kind: 'run';
  /** Undefined if the previous statement came from the same request, so that a long script is sent only once. */
  readonly job: ReadJob | undefined;
  readonly wallMs: number;
  readonly mayHaveTail: boolean;
  /** The client's `PERMISSION_LEVEL`, which the runner checks (`rejections.ts`). */
  readonly level: number;
  readonly database: { readonly key: string };
  /** The error for writes, if the node currently rejects them. */
  readonly rejection: RunnerFailure | undefined;
  /** Whether the transaction can move back to the client's dedicated connection if the statement needs it. */
  readonly mayMoveBack: boolean;
}

export type TransactionAction =
  | {
      readonly kind: 'replay';
      /** The next statements of the record (`record-codec.ts`). */
      readonly batch: Uint8Array;
      /** Set in the first step, which opens the transaction. `needsBegin` is false if the first statement is a SAVEPOINT. */
      readonly opens?: { readonly pages: WriteBase; readonly needsBegin: boolean };
    }
  | RunAction
  /** Requests the next chunk of the last statement's rows. Any other action discards those rows. */
  | { readonly kind: 'more' }
  | { readonly kind: 'close' };

export interface TransactionStep {
  readonly transaction: number;
  readonly action: TransactionAction;
}

/** Properties of a compiled statement. The runner reports them because the main thread has not compiled it. */
export interface RunnerStatementFlags {
  readonly sqlFlags: number;
  readonly isReadOnly: boolean;
  /** Whether the statement only returns rows, so that it can be stopped without any effect on its transaction. */
  readonly isQuery: boolean;
  readonly autoVacuumMode: string | undefined;
}

/** The reply to a step. A step can run several statements of a script. Unless noted, the reply describes the last one. */
export interface StepResult extends WriteResult {
  /** False if the runner has closed the transaction. */
  readonly isOpen: boolean;
  /** Whether the statement has not run, because it needs the client's dedicated connection. */
  readonly isRefused?: boolean;
  /** Undefined if no statement was compiled. */
  readonly traits?: RunnerStatementFlags | undefined;
  /** Whether a statement other than a query was executed. */
  readonly hasRun?: boolean;
  /** Whether any statement of the step may have changed the transaction. */
  readonly hasChanged?: boolean;
  /** The step's statements for the record (`record-codec.ts`). Undefined if the main thread could not replay them. */
  readonly recorded?: Uint8Array | undefined;
  /** The step's earlier statements, which have all succeeded, and the position after them. */
  readonly completed?: {
    readonly count: number;
    readonly cost: ScriptCost;
    readonly offset: number;
    readonly usedParameters: number;
  };
  /** Set for `prepare` over HTTP. */
  readonly description?: StatementDescription | undefined;
  /** Whether more chunks follow the one in `rows`. */
  readonly hasMore?: boolean;
}

export interface WriteSettings {
  readonly limits: SqliteLimits;
  readonly spill: SpillOptions | undefined;
  readonly spoolLimits: SpoolLimits;
  readonly maxRowBytes: number;
  readonly maxSchemaBytes: number;
  /** The time limit on the main thread, where a transaction may be replayed. */
  readonly maxStepMs: number;
  /** Whether VACUUM and schema changes may exceed the time limit. */
  readonly exemptsMaintenance: boolean;
  readonly control: BigInt64Array;
  /** Shared memory with the size of each write runner's temporary files (`SharedMemoryBudget`). `slot` is this thread's index. */
  readonly tempUsed: Int32Array;
  readonly slot: number;
}

export type ToWriteRunner =
  | ({ readonly kind: 'begin' } & WriteSettings)
  /** Runs a write or a step, with a time limit of `maxMs` (0 means none). The runner replies with one message. */
  | {
      readonly kind: 'run';
      readonly job: number;
      readonly maxMs: number;
      readonly start: WriteStart | TransactionStep;
    };

export type FromWriteRunner = { readonly kind: 'done' } & StepResult;

/** A transaction that stays open on one thread. It occupies that thread only during its steps. */
export interface RunnerTransaction {
  /** Called when the thread has exited, which loses the transaction. */
  threadLost(error: SqlError): void;
}

/** A write, or a step of a transaction, on a thread. Exactly one of `done` and `failed` is called, once. */
export interface RunnerWrite {
  readonly jobNumber: number;
  /** The transaction that this step belongs to. All its steps run on the same thread. */
  readonly transaction?: RunnerTransaction;
  /** The time limit, if it is not `maxStatementMs`. */
  readonly maxMs?: number;
  /** Called when a runner takes the write. Returns the message to send to the runner. */
  start(): WriteStart | TransactionStep;
  done(result: StepResult): void;
  /** Called when the thread has exited. The write has changed nothing. */
  failed(error: SqlError): void;
}

/** Runs writes off the main thread. */
export interface LongWriteExecutor {
  /** False if threads cannot be started. Long writes then stay on the main thread, under its limits. */
  readonly isAvailable: boolean;
  nextJobNumber(): number;
  /** Runs a write as soon as a thread is free. */
  start(write: RunnerWrite): void;
  /** Interrupts a running write and returns true, or drops a queued write without a callback and returns false. */
  stop(write: RunnerWrite): boolean;
  /** Must be called when a thread has closed a transaction. */
  transactionClosed(transaction: RunnerTransaction): void;
}
