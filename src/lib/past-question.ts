/** What operators ask a node about the past, and the messages between the node and its thread that has the past. */

/** A time in ISO 8601, or the number of a log entry. */
export type PastMoment = string | number;

export const momentText = (at: number | { toISOString(): string }): PastMoment =>
  typeof at === 'number' ? at : at.toISOString();

/** A question about a database. */
export type PastTask = { readonly database: string } & (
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

/** How far the archive is read: the last entry that was restored, and the one that is wanted. */
export interface PastProgress {
  readonly entry: number;
  readonly last: number;
}

export interface ToPast<Options> {
  readonly job: number;
  readonly task: PastTask;
  readonly at: PastMoment | undefined;
  readonly options: Options;
  /** Whether the thread has to ask the node for the credentials of the archive. */
  readonly asksForKeys: boolean;
}

export type FromPast =
  | PastProgress
  /** `at`: another name of the restored moment (`Past.at`). Undefined while there is none. */
  | { readonly job: number; readonly json: string; readonly at: PastMoment | undefined }
  | { readonly job: number; readonly error: string; readonly hint: string | undefined };
