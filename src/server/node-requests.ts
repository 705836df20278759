/** Answers the requests about the node and its cluster. `gateway.ts` answers those about databases. */

import { lacksRight } from '../engine/index.ts';
import { unreachable } from '../lib/assert.ts';
import { decodeUtf8 } from '../lib/bytes.ts';
import { DQLITE_PARSE, SQLITE_ERROR, SQLITE_PROTOCOL } from '../lib/sqlite-codes.ts';
import {
  clientRole,
  encodeResponse,
  writeEmpty,
  writeFailure,
  type Request,
  type Response,
} from '../protocol/client/index.ts';
import type { RaftErrorCode } from '../raft/index.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import { membershipFailure } from './membership.ts';
import { answerRights } from './rights-requests.ts';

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
  | 'prove'
  | 'readIndex'
  | 'rights';

/** Returns whether a request changes the cluster, or shows the rights of all clients. */
function isAdministration(request: NodeRequest): boolean {
  switch (request.kind) {
    case 'add':
    case 'assign':
    case 'remove':
    case 'transfer':
    case 'weight':
    case 'rights':
      return true;
    case 'found':
      return request.isQuestion === 0;
    default:
      return false;
  }
}

type NodeRequest = Extract<Request, { kind: NodeRequestKind }>;

/**
 * Writes the answer to the node's writer, perhaps later, and calls `answered` at once after that. `legacy`: the client
 * speaks the first version of the protocol.
 */
export function answerNodeRequest(
  request: NodeRequest,
  node: GatewayNode,
  requester: Requester,
  legacy: boolean,
  answered: () => void,
): void {
  if (!isAdministration(request)) return answer(request, node, requester, legacy, answered);
  // A new leader must first learn which rights are committed.
  return node.engine.whenReady(() => {
    const isRefused = !node.engine.rights.mayAdminister(requester.user);
    // Clients repeat FOUND until all nodes run, so it is logged only once it has founded the cluster.
    const isToBeLogged = request.kind === 'rights' ? request.change !== '' : request.kind !== 'found';
    if (isRefused || isToBeLogged) node.administered(requester, request, isRefused);
    if (!isRefused) return answer(request, node, requester, legacy, answered);
    const { code, message } = lacksRight('', 'admin');
    writeFailure(node.writer, code, message);
    return answered();
  });
}

// oxlint-disable-next-line max-lines-per-function -- a list: one case for each request
function answer(
  request: NodeRequest,
  node: GatewayNode,
  requester: Requester,
  legacy: boolean,
  answered: () => void,
): void {
  const respond = (response: Response): void => {
    encodeResponse(node.writer, response);
    answered();
  };
  const succeed = (): void => {
    writeEmpty(node.writer);
    answered();
  };
  const fail = (code: number, message: string): void => {
    writeFailure(node.writer, code, message);
    answered();
  };
  const finished = (error: RaftErrorCode | undefined): void => {
    if (error === undefined) return succeed();
    const { code, message } = membershipFailure(error);
    fail(code, message);
  };

  /** A leader that was deposed may lack entries. So it answers only if it leads after it has looked. */
  const answerReadIndex = (id: bigint): void =>
    node.engine.whenReady(() => {
      if (!node.getsData(id)) return fail(SQLITE_ERROR, `the cluster does not replicate data to node ${id}`);
      const index = node.commitIndex();
      node.engine.whenSendable(error => {
        if (error === undefined) respond({ kind: 'readIndex', index });
        else fail(error.code, error.message);
      });
    });

  /** Lists the databases that the client may read, as JSON. */
  const answerDatabases = (): void =>
    node.engine.whenReady(() => {
      const { databases, rights } = node.engine;
      const readable = [...databases.values()]
        .filter(({ key }) => rights.refusal(requester.user, key, 'read') === undefined)
        .map(({ name, committedBytes }) => ({ name: decodeUtf8(name), bytes: committedBytes }))
        .filter(({ bytes }) => bytes > 0);
      node.engine.whenSendable(error => {
        if (error === undefined) respond({ kind: 'report', json: JSON.stringify(readable) });
        else fail(error.code, error.message);
      });
    });

  switch (request.kind) {
    case 'leader': {
      const { id, address } = node.leader() ?? { id: 0n, address: '' };
      return respond(legacy ? { kind: 'legacyServer', address } : { kind: 'server', id, address });
    }
    case 'add':
      return node.change({ kind: 'add', id: request.id, address: request.address }, finished);
    case 'assign': {
      const role = request.role === undefined ? 'voter' : ROLES[request.role];
      // C dqlite mistakes any other number for standby.
      if (role === undefined) return finished('badRole');
      return node.change({ kind: 'assign', id: request.id, role }, finished);
    }
    case 'remove':
      return node.change({ kind: 'remove', id: request.id }, finished);
    case 'transfer':
      return node.transfer(request.id, finished);
    case 'cluster':
      // A new leader must first learn which of the configurations in its log are committed (design rules, "Committed
      // configurations").
      return node.engine.whenReady(() => {
        const { servers } = node.configuration();
        if (request.format === 0) {
          respond({ kind: 'serversV0', servers: servers.map(({ id, address }) => ({ id, address })) });
        } else if (request.format === 1) {
          const withRoles = servers.map(({ id, address, role }) => ({ id, address, role: clientRole[role] }));
          respond({ kind: 'servers', servers: withRoles });
        } else {
          fail(DQLITE_PARSE, 'unrecognized cluster format');
        }
      });
    case 'describe':
      if (request.format !== 0) return fail(SQLITE_PROTOCOL, 'bad format version');
      return respond({ kind: 'metadata', failureDomain: node.failureDomain, weight: node.weight });
    case 'weight':
      node.weight = request.weight;
      return succeed();
    case 'found':
      return node.found(request.isQuestion, refusal => {
        if (refusal !== undefined) return fail(refusal.code, refusal.message);
        if (request.isQuestion === 0) node.administered(requester, request, false);
        succeed();
      });
    case 'report':
      return respond({ kind: 'report', json: node.report() });
    case 'databases':
      return answerDatabases();
    case 'prove':
      return node.prove((json, error) => {
        if (json === undefined) fail(SQLITE_ERROR, error);
        else respond({ kind: 'report', json });
      });
    case 'readIndex':
      return answerReadIndex(request.id);
    case 'rights':
      // A deposed leader would list outdated grants, and judge a change by them.
      return node.engine.whenSendable(refusal => {
        if (refusal !== undefined) return fail(refusal.code, refusal.message);
        return answerRights(request.change, node, requester.user, result => {
          if (typeof result === 'string') respond({ kind: 'report', json: result });
          else fail(result.code, result.message);
        });
      });
    default:
      return unreachable(request);
  }
}
