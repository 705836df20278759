/** Makes a request ready for another thread. */

import type { ExecutionRequest } from '../request.ts';
import type { ReadJob } from './read-messages.ts';

/** Returns a copy of what a runner needs of a request: its bytes are part of a larger message. */
export function readJobOf(
  { sql, key, strictNames, parameters, form }: ExecutionRequest,
  storedValues: boolean,
  wallMs: number,
): ReadJob {
  const tuple =
    parameters === undefined
      ? undefined
      : { bytes: parameters.bytes.slice(parameters.start), schema: parameters.schema };
  const json = form === undefined ? undefined : { parameters: form.parameters, style: form.style };
  return { sql: sql.slice(), key, strictNames, parameters: tuple, form: json, storedValues, wallMs };
}
