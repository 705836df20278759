/** The HTTP server of `--health`, which a load balancer polls to find the machine that runs the application. */

import http from 'node:http';
import { warnOfLoopbackName, type Logger } from '../../base/host/index.ts';
import type { MachineState } from '../../protocol/lease/index.ts';
import { addressText, listenOn, type Endpoint } from './endpoint.ts';

export interface Health {
  /** `waiting`: the supervisor is waiting for its cluster, or for the first import. */
  readonly state: MachineState | 'waiting';
  /** The node address of the machine that holds the lease. */
  readonly active: string | undefined;
  readonly epoch: number | undefined;
}

const MAX_CONNECTIONS = 1000;

/** Serves `/active` and `/live`, and returns a function that stops serving. Rejects with DqliteError CONFIGURATION. */
export async function serveHealth(endpoint: Endpoint, read: () => Health, logger: Logger): Promise<() => void> {
  const server = http.createServer(({ url = '' }, response) => {
    const health = read();
    const path = url.split('?', 1)[0];
    const isKnown = path === '/active' || path === '/live';
    const status = !isKnown ? 404 : path === '/live' || health.state === 'running' ? 200 : 503;
    response.writeHead(status, { 'content-type': 'application/json', 'cache-control': 'no-store' });
    response.end(`${JSON.stringify(isKnown ? health : { error: 'not found: use /active or /live' })}\n`);
  });
  server.maxConnections = MAX_CONNECTIONS;
  const boundAddress = await listenOn(server, endpoint, '--health');
  warnOfLoopbackName(logger, addressText(endpoint), boundAddress, '--health');
  return () => server.close().closeAllConnections();
}
