/**
 * `lxd-node-process.js ID ADDRESS DIRECTORY @SOCKET`: the node that lxd-shim.c starts. SHIM_OPTIONS holds further node options as
 * JSON. Its first output on stdout means that it is ready.
 */

import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import net from 'node:net';
import { BOOTSTRAP_IDS, Node, type NodeOptions } from '../../src/node/index.ts';

const [idText, address, directory, bind] = process.argv.slice(2) as [string, string, string, string];
const id = BigInt(idText);
const socketPath = bind.replace('@', '\0');

function dial(target: string): Promise<net.Socket> {
  return new Promise((resolve, reject) => {
    const socket = net.connect(`${socketPath}-dial`);
    socket.on('error', reject);
    socket.once('close', () => reject(new Error(`LXD cannot reach ${target}`)));
    // The shim's confirmation arrives alone, because a dqlite server never sends first.
    socket.once('data', () => resolve(socket.pause()));
    socket.write(`${target}\0`);
  });
}

const node = await Node.start({
  ...(JSON.parse(process.env['SHIM_OPTIONS']!) as Partial<NodeOptions>),
  id,
  address,
  directory,
  dial,
  // LXD empties the directory of a joining member, and adds the member to the cluster itself.
  new: !BOOTSTRAP_IDS.includes(id) && readdirSync(directory).length === 0,
  stderrLevel: 'info',
});
// LXD authenticates its peers before it forwards their connections.
const server = net.createServer(socket => node.accept(socket, new Uint8Array(), 'member'));
await once(server.listen(socketPath), 'listening');
const terminated = once(process, 'SIGTERM');
console.log('ready');

await terminated;
await node.close();
process.exit();
