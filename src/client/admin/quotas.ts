/** Quotas, as `Cluster` reports and changes them. */

import { parseJsonReply } from './permissions.ts';

/** The size limit for each database whose name matches a pattern. */
export interface Quota {
  /** A database name, in which `*` matches any text and `?` one character. */
  readonly pattern: string;
  readonly bytes: number;
}

/** Parses the quotas in the response to RIGHTS. Throws DqliteError PROTOCOL. */
export function parseQuotas(json: string): Quota[] {
  return parseJsonReply(json, 'quotas', ({ quotas }: { quotas: Quota[] }) => quotas);
}
