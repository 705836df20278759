/** What a check reports. */

import { DqliteError } from '../../base/lib/errors.ts';

export interface CheckFinding {
  /** A `problem` is proven. `unchecked` means that the check could not decide. */
  readonly kind: 'problem' | 'unchecked';
  readonly text: string;
  readonly repair?: Repair | undefined;
}

export interface Repair {
  readonly sql: string;
  /** What to know before running the statement. */
  readonly warnings: readonly string[];
}

const NEEDS_APPLICATION = /no such (?:function|collation)|unknown function|unsafe use of|wrong number of arguments/;

/** Returns the finding for something that needs a function or collation of the application. */
export const needsApplication = (subject: string, reason: string): CheckFinding => ({
  kind: 'unchecked',
  text: `${subject} needs the application's functions or collations (${reason}). Run PRAGMA integrity_check, and any repair, in that application`,
});

/** Returns the finding for a read that SQLite has rejected or interrupted. Throws any other error. */
export function failedRead(subject: string, error: unknown): CheckFinding {
  if (!(error instanceof DqliteError) || error.sqliteCode === undefined) throw error;
  if (NEEDS_APPLICATION.test(error.message)) return needsApplication(subject, error.message);
  return { kind: 'unchecked', text: `${subject} could not be read: ${error.message}` };
}
