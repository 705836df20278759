/** Forwards TCP connections of any protocol to the application. New connections are held while no application accepts them. */

import net from 'node:net';
import type { Logger } from '../../base/host/index.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { addressText, connectTo, listenOn, type Endpoint } from './endpoint.ts';
import { routesFor, type ForwardRoute } from './source-address.ts';

export interface ForwardTarget {
  /** The address of the node on the target machine, which identifies that machine. */
  readonly machine: string;
  readonly endpoint: Endpoint;
}

/** The connection limit, including held connections. Connections above it are closed immediately. */
const MAX_CONNECTIONS = 10_000;
const RETRY_MS = 50;
const WARNING_INTERVAL_MS = 60_000;
/** The idle time before TCP keepalive probes start. They detect clients that have vanished. */
const KEEP_ALIVE_MS = 60_000;

interface Tunnel {
  readonly client: net.Socket;
  /** Closes the client unless it is forwarded in time. */
  readonly holdTimer: NodeJS.Timeout;
  retryTimer: NodeJS.Timeout | undefined;
  /** Counts the attempts to connect, so that a slow name lookup does not continue an outdated one. */
  attempt: number;
  upstream: net.Socket | undefined;
  /** The machine that the client is connected to. Undefined while the client is held. */
  machine: string | undefined;
}

export class Forwarder {
  readonly #server: net.Server;
  readonly #holdMs: number;
  readonly #logger: Logger;
  readonly #tunnels = new Set<Tunnel>();
  #target: ForwardTarget | undefined = undefined;
  #nextWarningMs = 0;

  constructor(holdMs: number, logger: Logger) {
    this.#holdMs = holdMs;
    this.#logger = logger;
    const keepAlive = { keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS };
    const options = { allowHalfOpen: true, pauseOnConnect: true, noDelay: true, ...keepAlive };
    this.#server = net.createServer(options, client => this.#onConnection(client));
    this.#server.maxConnections = MAX_CONNECTIONS;
  }

  /** Starts accepting connections, and resolves with the bound address. Rejects with DqliteError CONFIGURATION. */
  listen(endpoint: Endpoint): Promise<string> {
    return listenOn(this.#server, endpoint, '--listen');
  }

  /** Sets the target for held and new connections. If `target` is undefined, connections are held. */
  setTarget(target: ForwardTarget | undefined): void {
    if (JSON.stringify(target) === JSON.stringify(this.#target)) return;
    this.#target = target;
    for (const link of this.#tunnels) if (link.machine === undefined) this.#connect(link);
  }

  /** Resets the connections to a lost machine, because TCP would take minutes to detect the loss. */
  resetTunnelsTo(machine: string): void {
    for (const link of this.#tunnels) if (link.machine === machine) resetSocket(link.client);
  }

  /** Stops accepting connections. Resolves when the existing ones have ended. */
  drain(): Promise<void> {
    return new Promise(resolve => this.#server.close(() => resolve()));
  }

  close(): void {
    this.#server.close();
    for (const { client } of this.#tunnels) client.destroy();
  }

  #onConnection(client: net.Socket): void {
    const holdTimer = setTimeout(() => client.destroy(), this.#holdMs);
    const link: Tunnel = {
      client,
      holdTimer,
      retryTimer: undefined,
      attempt: 0,
      upstream: undefined,
      machine: undefined,
    };
    this.#tunnels.add(link);
    client.on('error', () => {});
    client.once('close', hadError => {
      this.#tunnels.delete(link);
      clearTimeout(holdTimer);
      clearTimeout(link.retryTimer);
      // If the client closed cleanly, let the upstream connection send its buffered bytes first.
      if (hadError || !client.readableEnded || link.machine === undefined) link.upstream?.destroy();
      else link.upstream!.destroySoon();
    });
    this.#connect(link);
  }

  /** Connects a client to the current target. Retrying is safe, because nothing is read from the client until this succeeds. */
  #connect(link: Tunnel): void {
    clearTimeout(link.retryTimer);
    link.upstream?.destroy();
    link.upstream = undefined;
    const attempt = ++link.attempt;
    const target = this.#target;
    if (target === undefined || link.client.destroyed) return;
    const isCurrent = (): boolean => attempt === link.attempt && !link.client.destroyed;
    routesFor(link.client, target.endpoint).then(
      routes => isCurrent() && this.#tryRoutes(link, target, routes),
      (error: unknown) => isCurrent() && this.#retry(link, target, error),
    );
  }

  #tryRoutes(link: Tunnel, target: ForwardTarget, [route, ...others]: readonly ForwardRoute[]): void {
    const { client } = link;
    const { endpoint, source } = route!;
    const upstream = (link.upstream = connectTo(endpoint, source));
    upstream.on('error', error => {
      if (link.machine !== undefined) return resetSocket(client);
      if (link.upstream !== upstream || client.destroyed) return;
      if (others.length > 0) this.#tryRoutes(link, target, others);
      else this.#retry(link, target, source === undefined ? undefined : error);
    });
    upstream.once('connect', () => {
      clearTimeout(link.holdTimer);
      link.machine = target.machine;
      client.pipe(upstream).pipe(client);
    });
  }

  /** Logs `error`, if any. The application may be reachable for local clients and health checks, so nothing else reports it. */
  #retry(link: Tunnel, { endpoint }: ForwardTarget, error: unknown): void {
    link.retryTimer = setTimeout(() => this.#connect(link), RETRY_MS);
    if (error === undefined || performance.now() < this.#nextWarningMs) return;
    this.#nextWarningMs = performance.now() + WARNING_INTERVAL_MS;
    const hint = 'if this persists, let the application listen on 127.0.0.1, and name that address in --to';
    this.#logger.warn(
      { to: addressText(endpoint), reason: messageOf(error), hint },
      'cannot forward a remote client yet',
    );
  }
}

/** Resets the connection, so that the client sees an incomplete response. A closing socket cannot be reset: destroy it. */
function resetSocket(client: net.Socket): void {
  if (client.destroyed || client.writableEnded) client.destroy();
  else client.resetAndDestroy();
}
