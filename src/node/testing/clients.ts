/** Connects clients to test nodes: in-process for this package's test clients, and through a loopback port for all others. */

import type { ClientHost } from '../../client/internal.ts';
import { repeatEvery, nodejsHost, realClock } from '../../base/host/index.ts';
import type { Connection, ConnectionHandlers, Timer } from '../../base/host/index.ts';
import { ConnectionSet, withCloseListener } from '../connection-set.ts';
import { TestMachine } from './machine.ts';

/** How often to check whether any client still has a request pending. */
const POLL_MS = 20;

export interface TestPort {
  readonly address: string;
  /** Closes the port and all connections that it accepted. */
  close(): Promise<void>;
}

/** Listens on a free loopback port, without keeping the process alive. */
export async function openPort(accept: (connection: Connection) => ConnectionHandlers): Promise<TestPort> {
  const connections = new ConnectionSet();
  const listener = await nodejsHost().net.listen('127.0.0.1:0', connection =>
    connections.track(connection, accept(connection)),
  );
  listener.unref?.();
  const close = (): Promise<void> => {
    connections.destroy();
    return listener.close();
  };
  return { address: listener.address, close };
}

/** Returns a host whose clients keep the process alive only while they wait for a node. */
export function clientHost(find: (address: string) => TestMachine | undefined): ClientHost {
  const clients: { readonly isBusy: boolean }[] = [];
  /** The connections that await a response. `isBusy` misses the connections of `db.cluster`, which are outside the pool. */
  const waiting = new Set<Connection>();
  let timer: Timer | undefined;
  const check = (): void => {
    if (waiting.size > 0 || clients.some(client => client.isBusy)) return;
    timer?.cancel();
    timer = undefined;
  };
  const connect: ClientHost['net']['connect'] = async address => {
    const connection = TestMachine.dial(find(address), address);
    const send = connection.send.bind(connection);
    connection.send = bytes => {
      timer ??= repeatEvery(realClock, POLL_MS, check);
      waiting.add(connection);
      return send(bytes);
    };
    return handlers =>
      connection.start({
        ...withCloseListener(handlers, () => waiting.delete(connection)),
        received: bytes => {
          waiting.delete(connection);
          handlers.received(bytes);
        },
      });
  };
  const { clock, random, net } = nodejsHost();
  return {
    clock,
    random,
    net: { connect, listen: (address, accept) => net.listen(address, accept), flush() {} },
    serversAt: () => undefined,
    watch: client => clients.push(client),
  };
}
