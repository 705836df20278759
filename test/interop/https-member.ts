/**
 * An application that embeds a node behind its own HTTPS server, in a cluster with Go programs. Those request and accept an
 * upgrade without `Connection: Upgrade`, which Node's HTTP requires, so this file implements the handshake itself. Arguments:
 * address, directory, certificate, authority, and the servers to join.
 */

import { readFileSync } from 'node:fs';
import http from 'node:http';
import tls from 'node:tls';
import type { ByteStream } from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';

const END_OF_HEAD = '\r\n\r\n';
const ANSWER = `HTTP/1.1 101 Switching Protocols\r\nUpgrade: dqlite${END_OF_HEAD}`;

interface Certified {
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
}

/** For `connect` and `Node.start`. */
export function dialAs(certified: Certified) {
  return (address: string, signal: AbortSignal): Promise<ByteStream> =>
    new Promise((resolve, reject) => {
      const { hostname: host, port } = new URL(`https://${address}`);
      const stream = tls.connect({ ...certified, host, port: Number(port) }, () => {
        const lines = ['GET /internal/database HTTP/1.1', `Host: ${address}`, 'Upgrade: dqlite', 'X-Dqlite-Version: 1'];
        stream.write(lines.join('\r\n') + END_OF_HEAD);
      });
      signal.addEventListener('abort', () => stream.destroy(), { once: true });
      stream.once('error', reject);
      // dqlite servers never send first, so no data follows the response.
      stream.once('data', (answer: Buffer) => {
        stream.pause();
        const text = answer.toString('latin1');
        if (text.startsWith('HTTP/1.1 101 ')) resolve(stream);
        else reject(new Error(text.split('\r\n', 1)[0]));
      });
    });
}

async function main([address, directory, certificate, authority, ...join]: readonly string[]): Promise<void> {
  const pem = readFileSync(certificate!, 'utf8');
  const certified = { cert: pem, key: pem, ca: readFileSync(authority!, 'utf8') };
  const running: Node[] = [];
  const pages = http.createServer((_request, response) => response.end('a page'));
  const server = tls.createServer({ ...certified, requestCert: true, rejectUnauthorized: true }, stream => {
    stream.on('error', () => {});
    stream.once('data', (bytes: Buffer) => {
      const end = bytes.indexOf(END_OF_HEAD);
      if (!/^Upgrade: dqlite\r$/im.test(bytes.toString('latin1', 0, end + 2))) {
        stream.unshift(bytes);
        return pages.emit('connection', stream);
      }
      const [node] = running;
      if (node === undefined) return stream.destroy();
      stream.write(ANSWER);
      return node.accept(stream, bytes.subarray(end + END_OF_HEAD.length), 'member');
    });
  });
  const { hostname: host, port } = new URL(`https://${address}`);
  await new Promise<void>(resolve => server.listen(Number(port), host, resolve));
  const node = await Node.start({
    address: address!,
    directory: directory!,
    ...(join.length === 0 ? { id: 1n } : { join }),
    dial: dialAs(certified),
    onFailure: error => console.error(error),
  });
  running.push(node);
  console.log('ready');
}

if (process.argv[1] === import.meta.filename) await main(process.argv.slice(2));
