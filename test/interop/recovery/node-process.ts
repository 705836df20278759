/** Runs a node with options that `serve` has no flags for. Its argument is a `NodeOptions` as JSON. */

import { Node, type NodeOptions } from '../../../src/node/index.ts';

await Node.start(JSON.parse(process.argv[2]!) as NodeOptions);
console.log('ready');
