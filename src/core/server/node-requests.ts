/** Handles requests about the node and its cluster. `dispatcher.ts` handles database requests. */

import { readLeaseRequest, type LeaseRequest } from '../../protocol/lease/index.ts';
import { unreachable } from '../../base/lib/assert.ts';
import { ByteWriter } from '../../base/lib/bytes.ts';
import { messageOf, DqliteError } from '../../base/lib/errors.ts';
import {
  DQLITE_PARSE,
  SQLITE_BUSY,
  SQLITE_ERROR,
  SQLITE_IOERR_LEADERSHIP_LOST,
  SQLITE_IOERR_NOT_LEADER,
  SQLITE_IOERR_READ,
  SQLITE_MISUSE,
  SQLITE_NOTFOUND,
  SQLITE_PROTOCOL,
  SQLITE_PERM,
} from '../../base/lib/sqlite-codes.ts';
import { statisticsFilterError, type StatisticsFilter } from '../../base/lib/statement-statistics.ts';
import { clientRole, NO_MEMBER, type ReadEvidence, type WireRequest, FAILURES } from '../../protocol/wire/index.ts';
import {
  accessDenied,
  bytesToKey,
  historyLimitOf,
  isHistoryOpen,
  describeDatabases,
  reportStatistics,
  SqlError,
  MEMBER_IDENTITY,
  UNVERIFIED_IDENTITY,
} from '../engine/index.ts';
import type { RaftEntry, RaftErrorCode } from '../raft/index.ts';
import { decodeCommand, framesSize } from '../disk-format/index.ts';
import type { GatewayNode, Requester, RequestFailure, Respond } from './gateway-node.ts';
import { handlePermissions } from './permission-requests.ts';
import { witnessLocationError } from '../../base/lib/witness-location.ts';

/** The roles, in the order of their numbers in the client protocol. */
const ROLES = ['voter', 'standby', 'spare'] as const;

type NodeRequestKind =
  | 'leader'
  | 'add'
  | 'assign'
  | 'remove'
  | 'transfer'
  | 'cluster'
  | 'describe'
  | 'weight'
  | 'found'
  | 'report'
  | 'databases'
  | 'statistics'
  | 'log'
  | 'prove'
  | 'lease'
  | 'witness'
  | 'witnessSync'
  | 'rights';

/** Returns whether a request changes the cluster, or lists all clients' permissions. */
function isAdminRequest(request: NodeRequest): boolean {
  switch (request.kind) {
    case 'add':
    case 'assign':
    case 'remove':
    case 'transfer':
    case 'weight':
    case 'rights':
    case 'lease':
    case 'witness':
      return true;
    case 'found':
      return request.isQuestion === 0;
    default:
      return false;
  }
}

type NodeRequest = Extract<WireRequest, { kind: NodeRequestKind }>;

/** Calls `respond` once, possibly later. `legacy` is true if the client uses the first version of the protocol. */
export function handleNodeRequest(
  request: NodeRequest,
  node: GatewayNode,
  requester: Requester,
  legacy: boolean,
  respond: Respond,
): void {
  if (!isAdminRequest(request)) return dispatchRequest(request, node, requester, legacy, respond);
  // A new leader must first learn which permissions are committed.
  return node.engine.whenReady(() => {
    const rejection = node.engine.permissions.refusal(requester.user, '', 'admin');
    const isRefused = rejection !== undefined;
    // Skip logging frequent requests. Clients retry FOUND until all nodes are running, so it is logged only on bootstrap.
    // Supervisors send LEASE ten times per second, so `handleLease` logs only moves.
    const isToBeLogged = request.kind === 'rights' ? request.change !== '' : !['found', 'lease'].includes(request.kind);
    if (isRefused || isToBeLogged) node.logAdminRequest(requester, request, isRefused);
    if (!isRefused) return dispatchRequest(request, node, requester, legacy, respond);
    return respond(rejection);
  });
}

// oxlint-disable-next-line max-lines-per-function -- a list: one case for each request
function dispatchRequest(
  request: NodeRequest,
  node: GatewayNode,
  requester: Requester,
  legacy: boolean,
  respond: Respond,
): void {
  const finished = (error: RaftErrorCode | undefined): void =>
    respond(error === undefined ? { kind: 'empty' } : membershipFailure(error));

  switch (request.kind) {
    case 'leader': {
      const { id, address } = node.leader() ?? { id: 0n, address: '' };
      return respond(legacy ? { kind: 'legacyServer', address } : { kind: 'server', id, address });
    }
    case 'add': {
      const obstacle = node.admissionObstacle?.();
      if (obstacle !== undefined) return respond({ code: SQLITE_ERROR, message: obstacle });
      return node.changeMembership({ kind: 'add', id: request.id, address: request.address }, finished);
    }
    case 'assign': {
      const role = request.role === undefined ? 'voter' : ROLES[request.role];
      // Reject unknown role numbers. C dqlite treats them as standby.
      if (role === undefined) return finished('badRole');
      return node.changeMembership({ kind: 'assign', id: request.id, role }, finished);
    }
    case 'remove':
      return node.changeMembership({ kind: 'remove', id: request.id }, finished);
    case 'transfer':
      return node.transfer(request.id, finished);
    case 'cluster':
      // A new leader must first learn which of the configurations in its log are committed (design rules, "Committed configurations").
      return node.engine.whenReady(() => {
        const { servers } = node.configuration();
        if (request.format === 0) {
          respond({ kind: 'serversV0', servers: servers.map(({ id, address }) => ({ id, address })) });
        } else if (request.format === 1) {
          const withRoles = servers.map(({ id, address, role }) => ({ id, address, role: clientRole[role] }));
          respond({ kind: 'servers', servers: withRoles });
        } else {
          respond({ code: DQLITE_PARSE, message: 'unrecognized cluster format' });
        }
      });
    case 'describe':
      if (request.format !== 0) return respond({ code: SQLITE_PROTOCOL, message: 'bad format version' });
      return respond({ kind: 'metadata', failureDomain: node.failureDomain, weight: node.weight });
    case 'weight':
      node.weight = request.weight;
      return respond({ kind: 'empty' });
    case 'found':
      return node.handleBootstrap(request.isQuestion, rejection => {
        if (rejection !== undefined) return respond(rejection);
        if (request.isQuestion === 0) node.logAdminRequest(requester, request, false);
        respond({ kind: 'empty' });
      });
    case 'report':
      return respond({ kind: 'report', json: node.report(requester.user) });
    case 'databases':
      return node.engine.whenCurrent(() => handleListDatabases(node, requester, respond));
    case 'statistics':
      return handleStatistics(request.json, node, requester, respond);
    case 'log':
      return node.engine.whenCurrent(() => handleLog(request, node, requester, respond), bytesToKey(request.name));
    case 'prove':
      return node.verifyArchive(requester.user, (json, error) => {
        if (json === undefined) respond({ code: SQLITE_ERROR, message: error });
        else respond({ kind: 'report', json });
      });
    case 'rights':
      // A deposed leader would list outdated grants, and validate a change against them.
      return node.engine.whenSendable(rejection => {
        if (rejection !== undefined) return respond(rejection);
        return handlePermissions(request.change, node, requester.user, result => {
          if (typeof result === 'string') respond({ kind: 'report', json: result });
          else respond(result);
        });
      });
    case 'lease':
      return handleLease(request, node, requester, respond);
    case 'witness':
      return setWitness(node, request.location, error => respond(error ?? { kind: 'report', json: '{}' }));
    case 'witnessSync':
      return handleWitnessSync(node, request.json, requester, respond);
    default:
      return unreachable(request);
  }
}

function handleLease(
  request: Extract<WireRequest, { kind: 'lease' }>,
  node: GatewayNode,
  requester: Requester,
  respond: Respond,
): void {
  if (node.leases === undefined) return respond({ code: SQLITE_ERROR, message: 'this server runs no applications' });
  let lease: LeaseRequest;
  try {
    lease = readLeaseRequest(JSON.parse(request.json));
  } catch (error) {
    return respond({ code: SQLITE_MISUSE, message: `invalid lease request: ${messageOf(error)}` });
  }
  if (lease.kind === 'move') node.logAdminRequest(requester, request, false);
  node.leases.handleRequest(lease, result =>
    respond(result instanceof SqlError ? result : { kind: 'report', json: JSON.stringify(result) }),
  );
}

/** Handles READINDEX. Confirms leadership after reading the commit index, because a deposed leader may be missing entries. */
export function handleReadIndex(
  node: GatewayNode,
  id: bigint,
  evidence: ReadEvidence | undefined,
  respond: Respond,
): void {
  const { engine } = node;
  engine.whenCurrent(() => {
    if (id !== NO_MEMBER && !node.receivesLog(id)) {
      return respond({ code: SQLITE_ERROR, message: `the cluster does not replicate data to node ${id}` });
    }
    const index = node.commitIndex();
    const response = { kind: 'readIndex', index, term: node.termAt?.(index) } as const;
    if (engine.acceptsEvidence(evidence)) respond(response);
    else engine.whenSendable(error => respond(error ?? response));
  });
}

/** Reports or resets this node's statement statistics. Any member can respond, not only the leader. */
function handleStatistics(json: string, node: GatewayNode, { user }: Requester, respond: Respond): void {
  const { engine } = node;
  let filter: StatisticsFilter & { readonly reset?: unknown };
  try {
    filter = JSON.parse(json) as typeof filter;
    const error = statisticsFilterError(filter);
    if (error !== undefined) throw new Error(error);
  } catch (error) {
    return respond({ code: SQLITE_MISUSE, message: `invalid statistics request: ${messageOf(error)}` });
  }
  if (filter.reset === true) {
    if (!engine.permissions.mayAdminister(user)) return respond(accessDenied('', 'admin'));
    engine.statistics.reset();
    return respond({ kind: 'report', json: '{}' });
  }
  const address = node.configuration().servers.find(({ id }) => id === node.id)?.address ?? '';
  reportStatistics(engine, user, filter, address).then(
    report => respond({ kind: 'report', json: JSON.stringify(report) }),
    (error: unknown) => respond(error instanceof SqlError ? error : { code: SQLITE_ERROR, message: messageOf(error) }),
  );
}

/** Lists the databases that the client may read, as JSON. */
function handleListDatabases({ engine }: GatewayNode, { user }: Requester, respond: Respond): void {
  const readable = describeDatabases(engine, user);
  engine.whenSendable(error => respond(error ?? { kind: 'report', json: JSON.stringify(readable) }));
}

/** The approximate number of log bytes that one LOG request reads. */
const MAX_LOG_BYTES = 1024 * 1024;

/** Handles LOG: sends one database's committed commands that follow the given log entry (wire spec section 3.39). */
function handleLog(
  { cluster, index, term, name }: Extract<WireRequest, { kind: 'log' }>,
  node: GatewayNode,
  { user }: Requester,
  respond: Respond,
): void {
  const key = bytesToKey(name);
  // Require the owner permission, because the log still contains deleted rows.
  const rejection = node.engine.permissions.refusal(user, key, 'owner');
  if (rejection !== undefined) return respond(rejection);
  const committed = node.commitIndex();
  const isSameHistory = index <= committed && (node.clusterId() ?? cluster) === cluster;
  const isOpen = isHistoryOpen(historyLimitOf(node.engine, user, key, 'owner'), index);
  const reading = isSameHistory && isOpen ? node.readLog?.({ index, term }, committed, MAX_LOG_BYTES) : undefined;
  if (reading === undefined) {
    return respond({ code: SQLITE_NOTFOUND, message: `the log does not continue entry ${index} of term ${term}` });
  }
  reading
    .then(entries => ({ entries, commands: encodeDatabaseCommands(entries, key) }))
    .then(
      ({ entries, commands }) =>
        respond({
          kind: 'log',
          index: index + entries.length,
          term: entries.at(-1)?.term ?? term,
          committed,
          commands,
        }),
      (error: unknown) => respond({ code: SQLITE_IOERR_READ, message: `cannot read the log: ${messageOf(error)}` }),
    );
}

function encodeDatabaseCommands(entries: readonly RaftEntry[], key: string): Uint8Array {
  const writer = new ByteWriter();
  for (const { type, data } of entries) {
    const command = type === 'command' ? decodeCommand(data) : undefined;
    if (command?.kind !== 'frames' || bytesToKey(command.name) !== key) continue;
    if (command.source !== undefined)
      throw new Error('a fork has replaced the database, and does not contain its pages');
    // Cut off the receipts that follow the pages, because they contain responses to other clients.
    const size = framesSize(command.name, command.count);
    writer.safeUint64(size);
    writer.raw(data.subarray(0, size));
  }
  return writer.written();
}

const RAFT_FAILURES: Readonly<Record<RaftErrorCode, RequestFailure>> = {
  notLeader: { code: SQLITE_IOERR_NOT_LEADER, message: 'server is not the leader' },
  leadershipLost: { code: SQLITE_IOERR_LEADERSHIP_LOST, message: 'server has lost leadership' },
  cannotChange: { code: SQLITE_BUSY, message: FAILURES.changeInProgress.text },
  duplicateId: { code: SQLITE_ERROR, message: 'server ID already in use' },
  duplicateAddress: { code: SQLITE_ERROR, message: 'server address already in use' },
  badId: { code: SQLITE_ERROR, message: 'server ID is not valid' },
  badRole: { code: SQLITE_ERROR, message: FAILURES.invalidRole.text },
  notFound: { code: SQLITE_ERROR, message: 'Resource not found' },
  noConnection: { code: SQLITE_ERROR, message: FAILURES.memberUnreachable.text },
  notClosed: {
    code: SQLITE_ERROR,
    message:
      'the witness did not confirm the change: restore access to its store and retry, or turn the witness off first',
  },
  noQuorum: {
    code: SQLITE_ERROR,
    message:
      'the remaining voters would have no quorum, because too few of them respond: first start or remove the voters that are down',
  },
  lastVoter: {
    code: SQLITE_ERROR,
    message: 'the last voter cannot be removed or demoted: the cluster would have no leader',
  },
};

/** Errors for membership requests, with C raft's messages where they exist (wire spec section 4.6). */
export const membershipFailure = (error: RaftErrorCode): RequestFailure => RAFT_FAILURES[error];

/** The part of the node that witness requests use. `witness` is undefined if the node serves a restore point. */
export interface WitnessNode extends Pick<GatewayNode, 'engine'> {
  readonly witness?: {
    /** Sets or moves the witness, or turns it off if `location` is undefined. Rejects on failure. */
    set(location: string | undefined): Promise<void>;
    /** Responds to another member's WITNESSSYNC request. Never rejects. */
    answer(json: string): Promise<string>;
  };
}

const NO_WITNESS_SUPPORT: RequestFailure = { code: SQLITE_ERROR, message: 'this server does not support a witness' };

/** Handles WITNESS (wire spec section 3.50): sets or moves the witness. An empty location turns it off. The client must be an administrator. */
export function setWitness(
  { engine, witness }: WitnessNode,
  location: string,
  finished: (error?: RequestFailure) => void,
): void {
  if (witness === undefined) return finished(NO_WITNESS_SUPPORT);
  const invalid = location === '' ? undefined : witnessLocationError(location);
  if (invalid !== undefined) return finished({ code: SQLITE_ERROR, message: invalid });
  // Confirm leadership first, so that a follower responds with "not leader" and the client retries on the leader.
  return engine.whenSendable(rejection => {
    if (rejection !== undefined) return finished(rejection);
    witness.set(location || undefined).then(
      () => finished(),
      (error: unknown) => {
        const hint = error instanceof DqliteError && error.hint !== undefined ? `: ${error.hint}` : '';
        finished({ code: SQLITE_ERROR, message: messageOf(error) + hint });
      },
    );
  });
}

/** Handles WITNESSSYNC (wire spec section 3.51). */
function handleWitnessSync({ witness }: WitnessNode, json: string, { user }: Requester, respond: Respond): void {
  if (user !== MEMBER_IDENTITY && user !== UNVERIFIED_IDENTITY)
    return respond({ code: SQLITE_PERM, message: 'only members can send WITNESSSYNC' });
  if (witness === undefined) return respond(NO_WITNESS_SUPPORT);
  void witness.answer(json).then(answer => respond({ kind: 'report', json: answer }));
}
