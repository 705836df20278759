/**
 * A program that takes the most common arguments of `dqlite-node serve`, and runs an embedded node that keeps even tiny
 * databases in the page file. No flag of `serve` does that.
 */

import { parseArgs } from 'node:util';
import { silentLogger } from '../../../src/base/host/index.ts';
import { Node } from '../../../src/node/index.ts';

const text = { type: 'string' } as const;
const { values } = parseArgs({
  allowPositionals: true,
  options: {
    verbose: { type: 'boolean' },
    ...{ address: text, dir: text, id: text, join: text, archive: text },
    ...{ 'secret-file': text, 'plain-text-until': text, 'snapshot-threshold': text, 'snapshot-trailing': text },
  },
});
const { id, 'plain-text-until': plainTextUntil, 'snapshot-trailing': trailing } = values;
const node = await Node.start({
  address: values.address!,
  directory: values.dir!,
  id: id === undefined ? undefined : BigInt(id),
  join: values.join?.split(','),
  archive: values.archive,
  secretFile: values['secret-file'],
  plainTextUntil: plainTextUntil === undefined ? undefined : new Date(plainTextUntil),
  snapshotThreshold: Number(values['snapshot-threshold'] ?? 0),
  snapshotTrailing: trailing === undefined ? undefined : Number(trailing),
  engine: { flushBytes: 32 * 1024, spillBytes: 64 * 1024 },
  thread: false,
  ...(values.verbose === true && { logger: { ...silentLogger, info: (_fields, message) => console.log(message) } }),
});
process.once('SIGTERM', () => void node.close());
console.log(`ready ${values.address}`);
