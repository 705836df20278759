/**
 * Decides which errors of a cluster are worth a retry (design rules, "Retryable errors"). No code proves that a write had no
 * effect, so a caller must also check `committed`, unless its work is idempotent.
 */

import { DqliteError, type ErrorCode } from './errors.ts';

type Trait =
  /** The server that the call used is down, or no longer leads. */
  | 'lostLeader'
  /** The request was sent, and may have taken effect without a response. */
  | 'unanswered'
  /** A statement may move to another server by itself. A lost leadership is excluded, because the next leader may commit its write. */
  | 'movable'
  /** The call did not reach a leader that could finish it. A timeout is excluded, so that a loop without a deadline still ends. */
  | 'leaderless'
  /** Opening a connection may succeed on the next attempt. */
  | 'reconnectable'
  /** An outage can cause the error. */
  | 'outage';

const TRAITS: Readonly<Partial<Record<ErrorCode, readonly Trait[]>>> = {
  CONNECTION: ['outage', 'leaderless', 'lostLeader', 'reconnectable', 'movable', 'unanswered'],
  NOT_LEADER: ['outage', 'leaderless', 'lostLeader', 'reconnectable', 'movable'],
  LEADERSHIP_LOST: ['outage', 'leaderless', 'lostLeader', 'unanswered'],
  NO_LEADER: ['outage', 'leaderless', 'reconnectable'],
  TIMEOUT: ['outage'],
};

export function hasTrait(error: unknown, trait: Trait): boolean {
  return error instanceof DqliteError && TRAITS[error.code]?.includes(trait) === true;
}

/** Whether the call may succeed once the cluster has a leader. That excludes a cluster that was replaced. */
export function maySucceedWithLeader(error: unknown): boolean {
  return hasTrait(error, 'leaderless') && (error as DqliteError).clusterChanged !== true;
}

/** Like `maySucceedWithLeader`, but includes timeouts, for callers that outlast any outage. */
export function maySucceedLater(error: unknown): error is DqliteError {
  return hasTrait(error, 'outage') && (error as DqliteError).clusterChanged !== true;
}
