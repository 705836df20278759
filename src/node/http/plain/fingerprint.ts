/**
 * Identifies a plain JSON request by its endpoint, SQL and argument values, to detect a reused `Idempotency-Key`. The
 * formatting of the JSON makes no difference. Fingerprints are stored, so their encoding must never change.
 */

import { createHash } from 'node:crypto';
import type { BoundValue } from '../../../core/engine/index.ts';
import { parametersOf, statementOf } from './requests.ts';
import { listField, stringField, type JsonFields } from '../shape.ts';
import type { TimeSlicer } from '../time-slicer.ts';

export type SqlRoute = 'query' | 'execute' | 'batch';

/** Returns the hash of a request. `json` is its raw body. Rejects with Failure if the request is malformed. */
export async function fingerprintOf(
  endpoint: SqlRoute,
  fields: JsonFields,
  json: string,
  slicer: TimeSlicer,
): Promise<string> {
  const hash = createHash('sha256').update(endpoint);
  const add = (value: BoundValue): void => {
    const bytes = value instanceof Uint8Array ? value : Buffer.from(String(value));
    hash.update(` ${value === null ? 'null' : typeof value} ${bytes.length} `).update(bytes);
  };
  for (const item of endpoint === 'batch' ? listField(fields, 'statements') : [fields]) {
    await slicer.yieldIfDue();
    const statement = statementOf(item);
    const { positional, named } = parametersOf(statement, json);
    hash.update(` statement ${positional.length} ${named.size}`);
    add(stringField(statement, 'sql'));
    for (const value of positional) add(value);
    for (const name of [...named.keys()].sort()) {
      add(name);
      add(named.get(name)!);
    }
  }
  return hash.digest('hex');
}
