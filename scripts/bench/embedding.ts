/** A program that embeds a node and does nothing else: `embedding.js ADDRESS DIRECTORY [MAX_MEMORY_BYTES]`. */

import { Node } from '../../src/node/index.ts';

const [address, directory, memory] = process.argv.slice(2);
const engine = memory === undefined ? {} : { maxMemoryBytes: Number(memory) };
const node = await Node.start({ address: address!, directory: directory!, engine });
process.once('SIGTERM', () => void node.close());
console.log(`ready ${node.boundAddress}`);
