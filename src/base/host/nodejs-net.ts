/** `Net` over TCP and, on Linux, abstract Unix sockets. */

import net from 'node:net';
import { DqliteError } from '../lib/errors.ts';
import { listenHost, parseAddress, parseServerAddress, isSrvName } from './address.ts';
import { lookUpHost, lookUpService, socketLookup, type LookupLimits } from './name-lookup.ts';
import { NodejsConnection } from './nodejs-connection.ts';
import { Outbox } from './outbox.ts';
import { nextTurn } from './real-clock.ts';
import { boundAddress, connectHint, listenError, peerAddress, socketTarget } from './socket-address.ts';
import { sharedBufferReader, type SocketReader } from './socket-reader.ts';
import { directWriteTo } from './socket-writer.ts';
import { systemErrorText } from './system-text.ts';
import type { Connection, ConnectionHandlers, Listener, Net } from './types.ts';

/**
 * The listen backlog, which the system may cap. With C dqlite's 128, clients beyond the limit lose seconds to
 * retransmissions when all reconnect at once.
 */
const BACKLOG = 4096;
const DISCOVERY_TIMEOUT_MS = 2000;
const LONG_DISCOVERY_TIMEOUT_MS = 30_000;
/** Idle time before the first keep-alive probe. */
export const KEEP_ALIVE_MS = 60_000;
const SOCKET_OPTIONS = { noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS };
/** Half-open: a client may close its sending side after its last request and still read the answers. */
export const ACCEPT_OPTIONS: net.ServerOpts = { allowHalfOpen: true, ...SOCKET_OPTIONS };

/** Starts listening. `address` is used in the error message. Rejects with DqliteError IO. */
export function listenOn(server: net.Server, target: net.ListenOptions, address: string): Promise<Listener> {
  const close = (): Promise<void> => {
    // Do not wait for the `close` callback, which runs only after all connections end. The port is free immediately.
    server.close();
    return nextTurn();
  };
  return new Promise((resolve, reject) => {
    server.once('error', error => reject(listenError(address, error)));
    server.listen({ ...target, host: listenHost(target.host), backlog: BACKLOG }, () => {
      server.removeAllListeners('error');
      server.on('error', () => {}); // one accept failed; the server keeps running
      resolve({ address: boundAddress(server), close, unref: () => void server.unref() });
    });
  });
}

export class NodejsNet implements Net {
  readonly #outbox = new Outbox();
  readonly #reader: SocketReader;

  constructor(reader: SocketReader = sharedBufferReader) {
    this.#reader = reader;
  }

  async listen(address: string, accept: (connection: Connection) => ConnectionHandlers): Promise<Listener> {
    const target = socketTarget(parseAddress(address), address);
    const server = net.createServer({ ...ACCEPT_OPTIONS, pauseOnConnect: true }, accepted => {
      const peer = peerAddress(accepted);
      const socket = this.#reader.accept(accepted, ACCEPT_OPTIONS, bytes => connection.received(bytes));
      const connection: NodejsConnection = new NodejsConnection(socket, { peer, outbox: this.#outbox });
      connection.directWrite = directWriteTo(socket);
      connection.attach(accept(connection));
    });
    return listenOn(server, target, address);
  }

  async connect(address: string, timeoutMs: number): Promise<(handlers: ConnectionHandlers) => Connection> {
    const target = socketTarget(parseServerAddress(address), address);
    return new Promise((resolve, reject) => {
      const reading = this.#reader.connectOptions(bytes => connection.received(bytes));
      const lookup = socketLookup({ timeoutMs });
      const socket = net.connect({ ...target, ...SOCKET_OPTIONS, ...reading, lookup } as net.NetConnectOpts);
      const connection: NodejsConnection = new NodejsConnection(socket, { peer: address, outbox: this.#outbox });
      // Read nothing until `attach` has set the handlers.
      socket.pause();
      const fail = (error: Error): void => {
        socket.destroy();
        const hint = connectHint(address, error);
        const message = `cannot connect to ${address}: ${systemErrorText(error)}`;
        reject(new DqliteError('CONNECTION', message, { cause: error, hint }));
      };
      socket.setTimeout(timeoutMs, () => fail(new Error(`no response within ${timeoutMs} ms`)));
      socket.once('error', fail);
      socket.once('connect', () => {
        socket.setTimeout(0);
        socket.removeListener('error', fail);
        connection.directWrite = directWriteTo(socket);
        resolve(handlers => connection.start(handlers));
      });
    });
  }

  flush(): void {
    this.#outbox.flush();
  }
}

/** Resolves an SRV record, or a host name with several IP addresses, to the servers behind it. See `Host.serversAt`. */
export function serversAt(address: string, mustBeCurrent = false): Promise<readonly string[]> | undefined {
  const parsed = parseAddress(address);
  if (parsed.kind !== 'tcp' || net.isIP(parsed.host) !== 0 || parsed.host === 'localhost') return undefined;
  // A host name can be dialed without this answer, but an SRV name cannot.
  const needsAnswer = mustBeCurrent || isSrvName(address);
  const limits = { timeoutMs: needsAnswer ? LONG_DISCOVERY_TIMEOUT_MS : DISCOVERY_TIMEOUT_MS, mustBeCurrent };
  const found = isSrvName(address) ? resolveSrvTargets(address, limits) : resolveHostName(address, parsed, limits);
  // If DNS fails, return the address as is. Connecting to it then reports what is wrong with the name.
  return found.catch(() => [address]);
}

async function resolveSrvTargets(service: string, limits: LookupLimits): Promise<string[]> {
  const records = await lookUpService(service, limits);
  return records.length === 0 ? [service] : records.map(({ name, port }) => `${name}:${port}`).toSorted();
}

/** Returns `address`, then its IP addresses if it has several. The name is first because certificates list host names. */
async function resolveHostName(
  address: string,
  { host, port }: { host: string; port: number },
  limits: LookupLimits,
): Promise<string[]> {
  const all = await lookUpHost(host, limits);
  // Use one address family only, because a single machine usually has both an IPv4 and an IPv6 address.
  const families = [4, 6].map(family => all.filter(one => one.family === family).map(one => one.address));
  const several = families.find(({ length }) => length > 1) ?? [];
  return [address, ...several.toSorted().map(ip => (net.isIPv6(ip) ? `[${ip}]:${port}` : `${ip}:${port}`))];
}
