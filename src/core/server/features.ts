/** Which features the gateway grants to a client of this project (wire spec section 3.2.1). */

import type { Dialect } from '../engine/index.ts';
import { EXTENSION_ID, feature, type WireResponse } from '../../protocol/wire/index.ts';

/** The fields of WELCOME that only clients of this project get. */
type Granted = Pick<Extract<WireResponse, { kind: 'welcome' }>, 'features' | 'cluster'>;

/** All features except the cluster identity, which a node may not know yet. */
const ALWAYS_GRANTED = Object.values(feature).reduce<number>((all, one) => all | one, 0) & ~feature.clusterId;

export interface Negotiated {
  readonly granted: Granted;
  /** For the databases that the client opens from now on. */
  readonly dialect: Dialect;
  /** The client wants to know whether a failed statement has kept changed rows. */
  readonly reportsKeptRows: boolean;
  /** OPEN states how long writes wait for the lock. */
  readonly hasLockTimeout: boolean;
  /** Responses report the transaction status. */
  readonly reportsTransaction: boolean;
  /** A statement can begin a transaction. */
  readonly hasLazyBegin: boolean;
}

/**
 * Returns undefined for clients of other projects. `id` and `wanted` are from CLIENT. `clusterId`: the identity of this
 * node's cluster, if it has one.
 */
export function negotiate(
  id: bigint,
  wanted: number | undefined,
  clusterId: string | undefined,
): Negotiated | undefined {
  if (id !== EXTENSION_ID || wanted === undefined) return undefined;
  const has = (one: number): boolean => (wanted & one) !== 0;
  const cluster = has(feature.clusterId) ? clusterId : undefined;
  const features = (wanted & ALWAYS_GRANTED) | (cluster === undefined ? 0 : feature.clusterId);
  return {
    granted: { features, cluster },
    dialect: {
      storedValues: has(feature.storedValues),
      strictNames: has(feature.strictNames),
      isLocal: has(feature.localReads),
      mustExist: has(feature.mustExist),
    },
    reportsKeptRows: has(feature.keptRows),
    hasLockTimeout: has(feature.lockTimeout),
    reportsTransaction: has(feature.transactionStatus),
    hasLazyBegin: has(feature.lazyBegin),
  };
}
