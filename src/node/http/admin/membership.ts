/** Membership changes, leadership transfers and the witness, for the console and for scripts. */

import { accessDenied, SqlError } from '../../../core/engine/index.ts';
import { witnessLocationError } from '../../../base/lib/witness-location.ts';
import { clientRole, type WireRequest } from '../../../protocol/wire/index.ts';
import { membershipFailure, setWitness, type GatewayNode } from '../../../core/server/index.ts';
import { peerOf } from '../access.ts';
import { sendText, type HttpExchange } from '../exchange.ts';
import { invalidRequest } from '../failure.ts';
import { stringField, type JsonFields } from '../shape.ts';

/** The dqlite protocol requests that these routes correspond to. */
type MemberChange = Extract<WireRequest, { kind: 'assign' | 'remove' | 'transfer' | 'witness' }>;

export type AdministeredNode = Pick<
  GatewayNode,
  'engine' | 'logAdminRequest' | 'changeMembership' | 'transfer' | 'leases'
>;

/** Logs an administrative request. Throws SqlError unless the client has the admin permission. */
export function authorize(exchange: HttpExchange, node: AdministeredNode, request: WireRequest): void {
  const isRefused = !node.engine.permissions.mayAdminister(exchange.user);
  const peer = peerOf(exchange.request, exchange.isForwarded) ?? 'a member';
  node.logAdminRequest({ user: exchange.user, peer }, request, isRefused);
  if (isRefused) throw accessDenied('', 'admin');
}

/** Applies one membership request, and responds when it has taken effect. Rejects with HttpFailure or SqlError. */
export async function changeMembers(exchange: HttpExchange, node: AdministeredNode, fields: JsonFields): Promise<void> {
  const change = parseChange(fields);
  authorize(exchange, node, change);
  await new Promise<void>((resolve, reject) => {
    const finished: Parameters<GatewayNode['transfer']>[1] = error => {
      if (error === undefined) return resolve();
      const { code, message } = membershipFailure(error);
      reject(new SqlError(code, message));
    };
    if (change.kind === 'witness')
      setWitness(node, change.location, error => (error ? reject(new SqlError(error.code, error.message)) : resolve()));
    else if (change.kind === 'transfer') node.transfer(change.id, finished);
    else if (change.kind === 'remove') node.changeMembership({ kind: 'remove', id: change.id }, finished);
    else
      node.changeMembership(
        { kind: 'assign', id: change.id, role: stringField(fields, 'role') as keyof typeof clientRole },
        finished,
      );
  });
  sendText(exchange, 200, '{"done":true}', 'application/json');
}

/** Parses a membership request. Throws HttpFailure. */
function parseChange(fields: JsonFields): MemberChange {
  if (fields['witness'] !== undefined) {
    const location = stringField(fields, 'witness');
    // Validate the location before the request is logged, because an invalid one may contain credentials.
    const invalid = location === '' ? undefined : witnessLocationError(location);
    if (invalid !== undefined) throw invalidRequest(invalid);
    return { kind: 'witness', location };
  }
  const kind = (['assign', 'remove', 'transfer'] as const).find(name => fields[name] !== undefined);
  if (kind === undefined)
    throw invalidRequest('the request must contain "transfer", "assign" or "remove" with a member id, or "witness"');
  const id = stringField(fields, kind);
  if (!/^\d{1,20}$/.test(id)) throw invalidRequest(`"${kind}" must be a member id, as a string of digits`);
  if (kind !== 'assign') return { kind, id: BigInt(id) };
  const role = stringField(fields, 'role');
  if (!Object.hasOwn(clientRole, role))
    throw invalidRequest(`"role" must be one of ${Object.keys(clientRole).join(', ')}, not ${JSON.stringify(role)}`);
  return { kind, id: BigInt(id), role: clientRole[role as keyof typeof clientRole] };
}
