/** The `serve` options for engine limits. */

import type { NodeOptions } from '../node/index.ts';
import { durationOption, sizeOption } from './units.ts';
import { numberOption, type Values } from './usage.ts';

export const LIMIT_OPTIONS = {
  'busy-timeout-ms': { type: 'string' },
  'max-statement-ms': { type: 'string' },
  'max-step-ms': { type: 'string' },
  'max-database-bytes': { type: 'string' },
  'max-memory-bytes': { type: 'string' },
  'max-open-databases': { type: 'string' },
  'max-prepared-bytes': { type: 'string' },
  'max-schema-bytes': { type: 'string' },
  'max-triggers': { type: 'string' },
  'max-unread-bytes': { type: 'string' },
  'sqlite-heap-bytes': { type: 'string' },
} as const;

export const LIMIT_USAGE = `Limits:
  --busy-timeout-ms DURATION
                           how long a write waits for another client's transaction (default: 5s)
  --max-statement-ms DURATION
                           time limit for a statement on a worker thread, where slow reads, writes and transactions
                           run without blocking other clients (default: 60s, or --max-step-ms if that is longer; 0: no
                           limit). VACUUM and schema changes have no limit, unless you set one below 60s
  --max-step-ms DURATION   time limit for one step of a statement that cannot move to such a thread, and blocks all
                           clients (default: 2s; 0: no limit)
  --max-database-bytes SIZE
                           total size of all databases. Above it, writes that need more space fail, but DELETE and
                           VACUUM still work (default: limited by the disk only)
  --max-memory-bytes SIZE  memory that the node plans with. Its cache sizes are derived from it (default: 80% of the
                           memory of the machine, container or systemd unit)
  --max-open-databases N   recently used databases that keep their parsed schema and caches; others are opened on
                           demand (default: 256, but at most one per 4MiB of --max-memory-bytes)
  --max-prepared-bytes SIZE
                           total size of the SQL of all prepared statements (default: 64MiB)
  --max-schema-bytes SIZE  memory for one database's schema. Above it, CREATE statements fail (default: 16MiB)
  --max-triggers N         table changes that one statement may cause through triggers and foreign keys (default: 1000)
  --max-unread-bytes SIZE  total size of responses that clients have not read yet (default: 256MiB)
  --sqlite-heap-bytes SIZE SQLite heap, shared by all databases (default: 1GiB)`;

type LimitValues = Values<typeof LIMIT_OPTIONS>;

const MAX_MS = 3_600_000;

/** Throws UsageError. */
export function limitsOf(values: LimitValues): NodeOptions['engine'] {
  const size = (name: keyof LimitValues): number | undefined => sizeOption(name, values[name]);
  const duration = (name: keyof LimitValues & `${string}-ms`): number | undefined =>
    durationOption(name, values[name], [0, MAX_MS]);
  return {
    busyTimeoutMs: duration('busy-timeout-ms'),
    maxStatementMs: duration('max-statement-ms'),
    maxStepMs: duration('max-step-ms'),
    maxDatabaseBytes: size('max-database-bytes'),
    maxMemoryBytes: size('max-memory-bytes'),
    maxOpenDatabases: numberOption('max-open-databases', values['max-open-databases'], [1, Number.MAX_SAFE_INTEGER]),
    maxPreparedBytes: size('max-prepared-bytes'),
    maxSchemaBytes: size('max-schema-bytes'),
    maxUnreadBytes: size('max-unread-bytes'),
    sqlite: {
      heapBytes: size('sqlite-heap-bytes'),
      maxTriggers: numberOption('max-triggers', values['max-triggers'], [0, Number.MAX_SAFE_INTEGER]),
    },
  };
}
