/** Requests the status report of a dqlite-node server (wire spec section 3.18). */

import { EXTENSION_ID, feature } from '../../protocol/wire/index.ts';
import type { ServerConnection } from '../transport/connection.ts';

/**
 * Returns whether the server is dqlite-node. Check this first, because C dqlite 1.11.1 never responds to an unknown
 * request (wire spec section 1.5). Version 0.1.0 is treated as C dqlite (docs/reference/compatibility.md).
 */
export async function answersReport(connection: ServerConnection): Promise<boolean> {
  const welcome = await connection.call({ kind: 'client', id: EXTENSION_ID, features: feature.report });
  return welcome.kind === 'welcome' && ((welcome.features ?? 0) & feature.report) !== 0;
}

/** Returns the report as JSON, or undefined if the server does not support reports. */
export async function askReport(connection: ServerConnection): Promise<string | undefined> {
  if (!(await answersReport(connection))) return undefined;
  const answer = await connection.call({ kind: 'report' });
  return answer.kind === 'report' ? answer.json : undefined;
}
