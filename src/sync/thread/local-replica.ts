/** A copy of databases in this process, which the program can read by itself. */

import type { MessagePort } from '../../host/mailbox.ts';
import type { HeldVersion } from '../../local/index.ts';

/** A version that stays readable for a transaction of the application, until `release`. */
export interface Held extends HeldVersion {
  /** The version has the state after this log entry. */
  readonly index: number;
  readonly release: () => void;
}

export interface OwnCopy {
  /** The copy may lack something that the program has written. */
  readonly isBehind: boolean;
  /** `catchUp` is under way. */
  readonly isCatchingUp: boolean;
  /** The member whose log the copy follows; undefined until a mirror has arrived. */
  readonly member: bigint | undefined;
  /**
   * Waits until the copy has an entry of the log, and all that was committed before now if `index` is undefined. Gives up at
   * a time of the monotonic clock.
   */
  catchUp(endMs: number, index: number | undefined): Promise<void>;
  /** Lets the program read a database. `port`: that of `LocalSqlite.open`. */
  share(database: string, port: MessagePort): void;
  /** Holds the newest version of a database for a transaction of the program, until `release`. */
  hold(database: string): Held | undefined;
  close(): Promise<void>;
}
