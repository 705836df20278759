/** What the leader and a client must agree on for a transaction in the application's thread (design rules, "Lock grants"). */

import { MIB } from '../../base/lib/bytes.ts';

/** Behind more writers than this, one of their commits usually confirms the leadership before a GRANT gets the lock. */
export const LONG_LOCK_QUEUE = 6;

/** A transaction that reaches one of these limits moves to the leader. A leader with a lower limit declines. */
export const GRANT_LIMITS: {
  readonly sqlBytes: number;
  readonly recordBytes: number;
  readonly requestBytes: number;
  readonly resultBytes: number;
  readonly valueBytes: number;
  readonly tempBytes: number;
  readonly cacheKib: number;
  readonly triggers: number;
  readonly statementMs: number;
} = {
  sqlBytes: 4096,
  /** The total size of the writes that the leader would have to replay, by `replayBytesOf`. */
  recordBytes: MIB,
  /** An upper bound on the size of CHANGES and REPLAY. */
  requestBytes: 2 * MIB,
  resultBytes: MIB,
  valueBytes: MIB,
  tempBytes: 4 * MIB,
  /** The changed pages must fit in this cache. It is smaller than the leader's, which checks its size limits when its cache overflows. */
  cacheKib: 896,
  triggers: 1000,
  statementMs: 10,
};

export const replayBytesOf = (
  sql: Uint8Array,
  parameters: { readonly bytes: Uint8Array; readonly start: number },
): number => 256 + sql.length + parameters.bytes.length - parameters.start;

/** Why a transaction has run on the leader from its start. */
const DECLINE_REASONS = [
  'loading',
  'databases',
  'no-replica',
  'lagging',
  'schema',
  'slow-disk',
  'short',
  'version',
  'limits',
  'permission',
  'connection-state',
  'optimistic',
  'empty',
  'aborted',
] as const;

/** Why a transaction has continued on the leader. */
const MOVE_REASONS = ['statement', 'error', 'slow', 'size', 'replica', 'aborted'] as const;

export type DeclineReason = (typeof DECLINE_REASONS)[number];
export type MoveReason = (typeof MOVE_REASONS)[number];

/** Where a default transaction of an embedded client has run. */
export type TransactionPlacement = 'local' | `declined ${DeclineReason}` | `moved ${MoveReason}`;

export const PLACEMENTS: readonly TransactionPlacement[] = [
  'local',
  ...DECLINE_REASONS.map(reason => `declined ${reason}` as const),
  ...MOVE_REASONS.map(reason => `moved ${reason}` as const),
];

/** The content of GRANT_REPORT: what a client has run since its last report. */
export interface GrantReport {
  readonly placements: Readonly<Partial<Record<TransactionPlacement, number>>>;
  /** The distinct normalized statements, as byte strings. */
  readonly texts: readonly string[];
  /** `FIELDS_PER_SAMPLE` numbers for each execution (`core/engine/statistics/reported.ts`). */
  readonly samples: readonly number[];
}
