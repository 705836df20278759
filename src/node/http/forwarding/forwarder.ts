/** Forwards requests over ordinary member connections, so they use the cluster's encryption and need no second address. */

import http from 'node:http';
import { CLIENT_HEADER, PEER_HEADER, peerOf } from '../access.ts';
import type { HttpExchange } from '../exchange.ts';
import { LeaderLost, HttpUnsupported } from '../failure.ts';
import { MemberUnreachable, type MemberAgent } from './member-agent.ts';

/** Headers that apply only to one connection, or to the member that the client contacted. */
const HOP_HEADERS = [
  'connection',
  'keep-alive',
  'transfer-encoding',
  'content-length',
  'authorization',
  'expect',
  'trailer',
  CLIENT_HEADER,
  PEER_HEADER,
];

export type Body = Uint8Array | http.IncomingMessage;

/**
 * Sends a client's request to a member, and resolves with the response. Resolves with undefined if the request had no effect
 * because the member is unreachable or is not the leader. Rejects with LeaderLost if the connection breaks or the signal aborts,
 * and with another Failure otherwise.
 */
export function sendToMember(
  agent: MemberAgent,
  address: string,
  { request, user }: HttpExchange,
  body: Body,
  signal: AbortSignal,
): Promise<http.IncomingMessage | undefined> {
  const { method, url, headers } = request;
  const forwardedHeaders: http.OutgoingHttpHeaders = Object.fromEntries(
    Object.entries(headers).filter(([name]) => !HOP_HEADERS.includes(name)),
  );
  forwardedHeaders[CLIENT_HEADER] = user;
  const peer = peerOf(request, false);
  if (peer !== undefined) forwardedHeaders[PEER_HEADER] = peer;
  if (body instanceof Uint8Array) forwardedHeaders['content-length'] = body.length;
  return new Promise((resolve, reject) => {
    const sent = http.request({ agent, host: address, method, path: url, headers: forwardedHeaders, signal });
    sent.on('response', response => {
      if (response.statusCode !== 421) return resolve(response);
      response.resume();
      resolve(undefined);
    });
    sent.on('error', error => {
      if (error instanceof MemberUnreachable) resolve(undefined);
      else if (error instanceof HttpUnsupported) reject(error);
      else reject(new LeaderLost(address));
    });
    if (body instanceof Uint8Array) sent.end(body);
    // Do not consume the body until the connection is established, because a retry needs the whole body.
    else sent.once('socket', () => body.pipe(sent));
  });
}
