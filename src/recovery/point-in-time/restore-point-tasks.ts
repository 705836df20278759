/** The point-in-time tasks that a node sends to its restore point thread, and the RPC interfaces between the two. */

import type { S3Keys } from '../../base/host/index.ts';
import type { HistoryLimit } from '../../core/engine/index.ts';
import type { FeedReplayTask, ReplayBatch } from '../../core/feed/index.ts';
import type { RevertOptions, UndoOptions } from '../index.ts';

/** An ISO 8601 time or a log index. */
export type RestorePointText = string | number;

export const restorePointText = (at: number | { toISOString(): string }): RestorePointText =>
  typeof at === 'number' ? at : at.toISOString();

export interface HistoryTask {
  readonly database: string;
  readonly kind: 'history';
  readonly tables: readonly string[] | undefined;
  /** If set, only entries below this log index are listed. */
  readonly before: number | undefined;
  readonly since: RestorePointText | undefined;
  readonly minRows: number | undefined;
  readonly limit: number;
}

export interface RowsTask {
  readonly database: string;
  readonly kind: 'rows';
  readonly entry: number;
  readonly tables: readonly string[] | undefined;
  readonly offset: number;
  readonly limit: number;
}

export interface RevertTask extends RevertOptions {
  readonly database: string;
  readonly kind: 'revert';
  readonly isPreview: boolean;
  readonly entry: number;
}

/** A point-in-time operation on a database. */
export type RestorePointTask = { readonly database: string } & (
  | HistoryTask
  | RowsTask
  | RevertTask
  | { readonly kind: 'read'; readonly sql: string; readonly isCsv: boolean }
  | { readonly kind: 'changes' }
  | ({ readonly kind: 'compare' | 'undo' } & UndoOptions)
);

/** Restore progress: the last restored entry and the target entry. */
export interface RestoreProgress {
  readonly entry: number;
  readonly last: number;
}

/** The methods that the node calls on the thread. With `hasKeyCallback`, the thread requests archive credentials from the node. */
export interface RestorePointMethods<Options> {
  /** Runs a task. `at` in the result identifies the restore point (`Past.at`), if one has been opened. */
  ask(
    task: RestorePointTask & { readonly historyLimit: HistoryLimit | undefined },
    at: RestorePointText | undefined,
    options: Options,
    hasKeyCallback: boolean,
  ): Promise<{ readonly json: string; readonly at: RestorePointText | undefined }>;
  replay(task: FeedReplayTask, options: Options, hasKeyCallback: boolean): Promise<ReplayBatch>;
}

export interface RestorePointCallbacks {
  progress(progress: RestoreProgress): void;
  keys(): Promise<S3Keys>;
}
