/** Historical queries, and the messages between a node and the thread that runs them. */

import type { FeedTask } from '../../core/feed/index.ts';

/** An ISO 8601 time or a log index. */
export type PastMoment = string | number;

export const momentText = (at: number | { toISOString(): string }): PastMoment =>
  typeof at === 'number' ? at : at.toISOString();

export interface HistoryTask {
  readonly database: string;
  readonly kind: 'history';
  readonly tables: readonly string[] | undefined;
  /** Only older entries are listed. */
  readonly before: number | undefined;
  readonly since: PastMoment | undefined;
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

export interface RevertTask {
  readonly database: string;
  readonly kind: 'revert';
  readonly isPreview: boolean;
  readonly entry: number;
  readonly tables: readonly string[] | undefined;
  readonly merge: boolean;
  readonly trustKeys: boolean;
  readonly force: boolean;
}

/** A point-in-time operation on a database. */
export type PastTask = { readonly database: string } & (
  | HistoryTask
  | RowsTask
  | RevertTask
  | { readonly kind: 'read'; readonly sql: string }
  | { readonly kind: 'changes' }
  | {
      readonly kind: 'compare' | 'undo';
      readonly tables: readonly string[] | undefined;
      readonly missing: boolean;
      readonly trustKeys: boolean;
      readonly force: boolean;
    }
);

/** Restore progress: the last restored entry and the target entry. */
export interface PastProgress {
  readonly entry: number;
  readonly last: number;
}

export interface ToPast<Options> {
  readonly job: number;
  readonly task: PastTask | FeedTask;
  readonly at: PastMoment | undefined;
  readonly options: Options;
  /** Whether the thread must request the archive's credentials from the node. */
  readonly asksForKeys: boolean;
}

export type FromPast =
  | PastProgress
  /** `at` identifies the restore point (`Past.at`), once there is one. */
  | { readonly job: number; readonly json: string; readonly at: PastMoment | undefined }
  /** The response to a `FeedTask`. */
  | { readonly job: number; readonly batch: object }
  | { readonly job: number; readonly error: string; readonly hint: string | undefined };
