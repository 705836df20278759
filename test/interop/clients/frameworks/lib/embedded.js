import { Node } from 'dqlite-node';

export async function getDb() {
  const node = await Node.start({ address: process.env.NODE_ADDRESS, directory: process.env.DATA_DIRECTORY });
  return node.connect('app.db');
}
