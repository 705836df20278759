/** Handles the requests of a transaction that runs in the application's thread: GRANT, HOLD, REPLAY and GRANT_REPORT (wire spec section 3.55). */

import { SQLITE_MISUSE } from '../../base/lib/sqlite-codes.ts';
import { GRANT_LIMITS } from '../../protocol/wire/index.ts';
import type { DeclineReason, GrantResponse, ReadEvidence, WireRequest } from '../../protocol/wire/index.ts';
import { countReported, grantLock, parseGrantReport, SqlError, type Session } from '../engine/index.ts';
import { checkedTag } from './driver-requests.ts';
import type { GatewayNode, Respond } from './gateway-node.ts';

export type GrantRequest = Extract<WireRequest, { kind: 'grant' | 'hold' | 'replay' | 'grantReport' }>;

const NOTHING_GRANTED = { isCommitted: 0, index: 0, lastIndex: 0, size: 0, pages: new Uint8Array() };

/** The node must be the leader, and the client a member. Calls `respond` once, possibly later, or throws SqlError. */
export function handleGrantRequest(
  request: GrantRequest,
  evidence: ReadEvidence | undefined,
  session: Session,
  node: GatewayNode,
  respond: Respond,
): void {
  switch (request.kind) {
    case 'grant':
      if (!session.isAutocommit) throw new SqlError(SQLITE_MISUSE, 'GRANT is not allowed inside a transaction');
      session.client.transaction.tag = checkedTag(request);
      return session.beginImmediate(error => respond(error ?? responseTo(request, session, node)), {
        isGrant: true,
        evidence,
      });
    case 'hold':
      if (request.waitsForCommit > 1) throw new SqlError(SQLITE_MISUSE, 'HOLD has an invalid field');
      return session.hold(request.waitsForCommit === 1, error => respond(error ?? { kind: 'empty' }));
    case 'replay':
      session.recordGrantedWrite(request);
      break;
    case 'grantReport':
      countReported(node.engine, session.client.database, parseGrantReport(request.json));
  }
  respond({ kind: 'empty' });
}

function responseTo(
  { member, runtime }: Extract<WireRequest, { kind: 'grant' }>,
  { client }: Session,
  node: GatewayNode,
): GrantResponse {
  const cluster = node.clusterId();
  const term = node.termAt?.(node.commitIndex());
  let declined: DeclineReason | undefined;
  if (runtime !== node.sqlRuntime) declined = 'version';
  else if ((node.maxRequestBytes ?? 0) < GRANT_LIMITS.requestBytes) declined = 'limits';
  else if (cluster === undefined || term === undefined || !node.receivesLog(member)) declined = 'no-replica';
  const granted = declined ?? grantLock(client, member === node.id);
  const { isCommitted, index, lastIndex, size, pages } = typeof granted === 'string' ? NOTHING_GRANTED : granted;
  return {
    kind: 'grant',
    declined: typeof granted === 'string' ? granted : '',
    isCommitted,
    index,
    lastIndex,
    size,
    pages,
    cluster: cluster ?? '',
    term: term ?? 0,
    commitIndex: node.commitIndex(),
    wallMs: Math.floor(node.clock.wallMs()),
    waiting: client.database.lock.waiting,
    lastInsertId: client.lastInsertId,
    changes: client.changes,
    totalChanges: client.totalChanges,
  };
}
