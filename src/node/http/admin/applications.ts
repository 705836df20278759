/** Lists and moves the applications that `dqlite-node run` supervises. */

import { accessDenied, SqlError } from '../../../core/engine/index.ts';
import { peerOf } from '../access.ts';
import { sendText, type Exchange } from '../exchange.ts';
import { text, type Fields } from '../shape.ts';
import type { AdministeredNode } from './membership.ts';

export function handleApplications(exchange: Exchange, { leases }: AdministeredNode): void {
  sendText(exchange, 200, JSON.stringify(leases!.status() ?? []), 'application/json');
}

/** Starts moving an application, and responds without waiting for the move to finish. Rejects with Failure or SqlError. */
export async function moveApplication(exchange: Exchange, node: AdministeredNode, fields: Fields): Promise<void> {
  const application = fields['name'] === undefined ? undefined : text(fields, 'name');
  const move = { kind: 'move', application, address: text(fields, 'move') } as const;
  const isRefused = !node.engine.permissions.mayAdminister(exchange.user);
  const peer = peerOf(exchange.request, exchange.isForwarded) ?? 'a member';
  node.logAdminRequest({ user: exchange.user, peer }, { kind: 'lease', json: JSON.stringify(move) }, isRefused);
  if (isRefused) throw accessDenied('', 'admin');
  await new Promise<void>((resolve, reject) => {
    node.leases!.handleRequest(move, result => (result instanceof SqlError ? reject(result) : resolve()));
  });
  sendText(exchange, 202, '{"moving":true}', 'application/json');
}
