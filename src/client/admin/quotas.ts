/** Quotas, as `Cluster` reports and changes them. */

import { DqliteError } from '../../base/lib/errors.ts';
import { parseJsonReply } from './permissions.ts';

/** The size limit for each database whose name matches a pattern. */
export interface Quota {
  /** A database name, in which `*` matches any text and `?` one character. */
  readonly pattern: string;
  readonly bytes: number;
}

/** Parses the quotas in the response to RIGHTS. Throws DqliteError PROTOCOL, or UNSUPPORTED for an older server. */
export function parseQuotas(json: string): Quota[] {
  const listed = parseJsonReply(json, 'quotas', ({ quotas }: { quotas?: Quota[] }) => quotas);
  if (listed !== undefined) return listed;
  throw new DqliteError('UNSUPPORTED', 'the leader does not support quotas: it runs an older version', {
    hint: 'upgrade all members',
  });
}
