/**
 * Rejects a client: answers its first request with the reason, then closes the connection. Peers are still accepted, so
 * that a flood of clients cannot cut a follower off from its leader.
 */

import { DecodeError, ByteWriter } from '../../base/lib/bytes.ts';
import { decodeRequest, requestType, writeFailure, type Frame } from '../../protocol/wire/index.ts';
import type { RequestFailure, GatewayNode } from './gateway-node.ts';
import type { ClientStream } from './stream.ts';

export class RejectingHandler {
  readonly #inbound: ClientStream;
  readonly #node: GatewayNode;
  readonly #reason: RequestFailure;

  constructor(inbound: ClientStream, node: GatewayNode, reason: RequestFailure) {
    this.#inbound = inbound;
    this.#node = node;
    this.#reason = reason;
  }

  readable(): void {
    const frame = this.#inbound.next();
    if (frame === undefined) return;
    const isPeer = frame.type === requestType.connect || frame.type === requestType.http;
    if (isPeer && !this.#inbound.isChannel) this.#acceptPeerOrHttp(frame);
    else this.#reject(this.#reason);
  }

  #acceptPeerOrHttp(frame: Frame): void {
    try {
      const request = decodeRequest(frame.type, frame.schema, frame.body);
      if (request.kind === 'http') {
        return this.#inbound.switchProtocol(connection => this.#node.httpConnected(connection));
      }
      if (request.kind !== 'connect') return this.#reject(this.#reason);
      const { id, address, cluster } = request;
      this.#inbound.switchProtocol(connection => this.#node.peerConnected(connection, { id, address }, cluster));
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      this.#inbound.drop();
    }
  }

  drained(): void {}

  ended(): void {
    this.#inbound.drop();
  }

  closed(): void {}

  beginShutdown(): void {
    this.#reject(this.#reason);
  }

  rejectRequest(message: string): void {
    this.#reject({ code: this.#reason.code, message });
  }

  #reject({ code, message }: RequestFailure): void {
    const writer = new ByteWriter();
    writeFailure(writer, code, message);
    this.#inbound.send(writer);
    this.#inbound.finish();
  }
}
