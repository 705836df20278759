/** Serves the liveness and readiness probes. */

import type { IncomingMessage } from 'node:http';
import type { CatchUpResult } from '../report/catch-up.ts';
import { pathSegments, sendText, type HttpExchange } from './exchange.ts';
import { HttpFailure, HttpUnsupported, LeaderLost } from './failure.ts';
import { NO_BODY, type LeaderRouter, type LeadershipNode } from './forwarding/leadership.ts';

/** What the probes need from the node. */
export interface ProbedNode extends LeadershipNode {
  readonly disk: { readonly isHung: boolean };
}

const PROBES = ['health', 'ready', 'caught-up'] as const;
type Probe = (typeof PROBES)[number];

/** OPTIONS is the default method of HAProxy's health checks. */
const PROBE_METHODS = ['GET', 'HEAD', 'OPTIONS'];
const READY_TIMEOUT_MS = 2000;

export const notReady = (reason: string): HttpFailure => new HttpFailure('NOT_READY', reason, 503);

/** Returns the probe that a request is routed to, however its path is spelled. Throws HttpFailure. */
export function probeOf({ method = '', url = '/' }: IncomingMessage): Probe | undefined {
  if (!PROBE_METHODS.includes(method)) return undefined;
  const segments = pathSegments(url);
  return segments.length === 1 ? PROBES.find(probe => probe === segments[0]) : undefined;
}

/** Whether the path is exactly a probe's. It needs no token and accepts any Host header, because Kubernetes sends an IP address. */
export function hasProbePath({ url = '/' }: IncomingMessage): boolean {
  const [path] = url.split('?', 1);
  return PROBES.some(probe => path === `/${probe}`);
}

export class Probes {
  readonly #node: ProbedNode;
  readonly #router: LeaderRouter;
  readonly #checkCatchUp: () => Promise<CatchUpResult>;

  /** `checkCatchUp` must coalesce its calls, because each one queries all members, and probes need no token. */
  constructor(node: ProbedNode, router: LeaderRouter, checkCatchUp: () => Promise<CatchUpResult>) {
    this.#node = node;
    this.#router = router;
    this.#checkCatchUp = checkCatchUp;
  }

  async serve(exchange: HttpExchange, probe: Probe): Promise<void> {
    if (probe === 'health') return sendText(exchange, 200, 'ok\n');
    if (this.#node.disk.isHung) throw notReady("this node's disk is not responding, or its thread pool is busy");
    // If the request is forwarded, it must have the form that leaders of all versions know.
    exchange.request.method = 'GET';
    exchange.request.url = '/ready';
    try {
      if (probe === 'caught-up') return await this.#serveCaughtUp(exchange);
      const runLocally = (): Promise<void> => this.#serveReady(exchange);
      await this.#router.run(exchange, { ...NO_BODY, runLocally, limitMs: READY_TIMEOUT_MS });
    } catch (error) {
      throw error instanceof HttpUnsupported ? notReady(error.message) : error;
    }
  }

  /** Reports whether this member has caught up with a leader that accepts writes. */
  async #serveCaughtUp(exchange: HttpExchange): Promise<void> {
    const result = await this.#checkCatchUp();
    if ('reason' in result) throw notReady(result.reason);
    // Bypass the router's leader search: a spare knows no leader, and this result holds for no other leader.
    const { id, address } = result.leader;
    try {
      if (id !== this.#node.id) {
        if (await this.#router.forward(exchange, address, NO_BODY.body, undefined, () => true)) return;
      } else if (this.#node.engine.isLeading) {
        return await this.#serveReady(exchange);
      }
    } catch (error) {
      if (!(error instanceof LeaderLost)) throw error;
    }
    throw notReady('the leader is changing, or is not responding');
  }

  /** Reports whether a write would succeed now. */
  async #serveReady(exchange: HttpExchange): Promise<void> {
    const { engine, clock } = this.#node;
    const rejection = engine.writeRejection();
    if (rejection !== undefined) throw notReady(rejection.message);
    await new Promise<void>((resolve, reject) => {
      const late = notReady('a majority of the voters is not responding');
      const timer = clock.setTimer(READY_TIMEOUT_MS, () => reject(late));
      engine.whenSendable(error => {
        timer.cancel();
        if (error === undefined) resolve();
        else reject(notReady(error.message));
      });
    });
    sendText(exchange, 200, 'ready\n');
  }
}
