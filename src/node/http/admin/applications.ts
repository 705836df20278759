/** Lists and moves the applications that `dqlite-node run` supervises. */

import { SqlError } from '../../../core/engine/index.ts';
import { sendText, type HttpExchange } from '../exchange.ts';
import { stringField, type JsonFields } from '../shape.ts';
import { authorize, type AdministeredNode } from './membership.ts';

export function handleApplications(exchange: HttpExchange, { leases }: AdministeredNode): void {
  sendText(exchange, 200, JSON.stringify(leases!.status() ?? []), 'application/json');
}

/** Starts moving an application, and responds without waiting for the move to finish. Rejects with Failure or SqlError. */
export async function moveApplication(
  exchange: HttpExchange,
  node: AdministeredNode,
  fields: JsonFields,
): Promise<void> {
  const application = fields['name'] === undefined ? undefined : stringField(fields, 'name');
  const move = { kind: 'move', application, address: stringField(fields, 'move') } as const;
  authorize(exchange, node, { kind: 'lease', json: JSON.stringify(move) });
  await new Promise<void>((resolve, reject) => {
    node.leases!.handleRequest(move, result => (result instanceof SqlError ? reject(result) : resolve()));
  });
  sendText(exchange, 202, '{"moving":true}', 'application/json');
}
