/** The public types shared by the better-sqlite3 and `node:sqlite` APIs. They need none of Node's type declarations. */

import type { ChangeEvent, ChangesOptions, Row } from '../../client/index.ts';

export type WatchOptions = Pick<ChangesOptions, 'tables' | 'after' | 'initial'>;

/** A change feed as an `EventEmitter`. It keeps the process alive until the watcher or its database is closed. */
export interface ChangeWatcher<T = Row> {
  on(name: 'change', listener: (event: ChangeEvent<T>) => void): this;
  /** Emitted when an error ends the feed. To resume, start a new feed after the last position. */
  on(name: 'error', listener: (error: Error) => void): this;
  off(name: 'change', listener: (event: ChangeEvent<T>) => void): this;
  off(name: 'error', listener: (error: Error) => void): this;
  close(): void;
}

export interface DefinitionOptions {
  readonly varargs?: boolean | undefined;
  readonly deterministic?: boolean | undefined;
  readonly directOnly?: boolean | undefined;
}

/** A user-defined SQL function. Its parameters are `any`, so that callbacks need no type annotations. */
// oxlint-disable-next-line typescript/no-explicit-any
export type ProgramFunction = (...values: any[]) => unknown;

export interface ProgramAggregate {
  readonly start?: unknown;
  readonly step: ProgramFunction;
  readonly inverse?: ProgramFunction | null | undefined;
  readonly result?: ProgramFunction | null | undefined;
}
