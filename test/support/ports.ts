/** TCP ports for programs that need an explicit port. */

import { randomInt } from 'node:crypto';
import dgram from 'node:dgram';
import net from 'node:net';

/** Below the operating system's ephemeral port range. */
const FIRST = 15_000;
const LAST = 29_999;

/** Returns a free port. No other test gets it while this process runs, even if nothing listens on it yet. */
export async function freePort(): Promise<number> {
  return freePorts(1);
}

/** Whether a port of 127.0.0.1 can be listened on at this moment. */
export function canListen(port: number): Promise<boolean> {
  return new Promise(resolve => {
    const server = net.createServer();
    server.once('error', () => resolve(false));
    server.listen({ host: '127.0.0.1', port, exclusive: true }, () => server.close(() => resolve(true)));
  });
}

/** Returns the first of this many consecutive free ports. */
export async function freePorts(count: number): Promise<number> {
  for (;;) {
    const first = randomInt(FIRST, LAST + 2 - count);
    const all = Array.from({ length: count }, async (_, i) => (await reserve(first + i)) && canListen(first + i));
    if ((await Promise.all(all)).every(Boolean)) return first;
  }
}

/** Reserves a port against other tests in any process by binding the UDP port of the same number, which nothing else uses. */
function reserve(port: number): Promise<boolean> {
  return new Promise(resolve => {
    const socket = dgram.createSocket('udp4');
    socket.once('error', () => socket.close(() => resolve(false)));
    socket.bind({ address: '127.0.0.1', port, exclusive: true }, () => {
      socket.unref();
      resolve(true);
    });
  });
}
