/** What a server of this project reports of itself (wire spec section 3.18). */

import { EXTENSION_ID, feature } from '../../protocol/client/index.ts';
import type { ServerConnection } from '../transport/connection.ts';

/**
 * Returns whether the server is one of this project's. C dqlite 1.11.1 never answers a request that it does not know (wire
 * spec section 1.5), so ask this first. Version 0.1.0 of this project counts as C dqlite (docs/reference/compatibility.md).
 */
export async function answersReport(connection: ServerConnection): Promise<boolean> {
  const welcome = await connection.call({ kind: 'client', id: EXTENSION_ID, features: feature.report });
  return welcome.kind === 'welcome' && ((welcome.features ?? 0) & feature.report) !== 0;
}

/** The report as JSON; undefined from C dqlite and from versions that have none. */
export async function askReport(connection: ServerConnection): Promise<string | undefined> {
  if (!(await answersReport(connection))) return undefined;
  const answer = await connection.call({ kind: 'report' });
  return answer.kind === 'report' ? answer.json : undefined;
}
