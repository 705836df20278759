/** Shows the memory of a node's process beside the size of its databases. */

import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { orUsage, scriptArguments } from './options.ts';
import { fill, keepBusy } from './memory/load.ts';
import { busyLimit, idleLimit, MeasuredNode, type NodeKind } from './memory/measured-node.ts';
import { UsageError } from '../src/cli/usage.ts';

const USAGE = `npm run memory -- [options]

Fills a node with rows, and prints the memory of its process beside the size of the databases, in MiB: the most during
the inserts; the most under load, which is reads and updates of many clients; after a minute without work; and after a
restart. What is above the limits of docs/operations/running-a-cluster.md is marked with "!", and makes the exit code 1.

  --mib LIST       sizes of the databases together, in MiB (default 200,500,1000)
  --databases N    the number of databases (default 4)
  --kinds LIST     serve: started by "dqlite-node serve"; embedded: in a program (default serve,embedded)
  --seconds N      how long the load takes (default 30)`;

const { values } = scriptArguments(
  {
    mib: { type: 'string' },
    databases: { type: 'string' },
    kinds: { type: 'string' },
    seconds: { type: 'string' },
  },
  USAGE,
);

const IDLE_MS = 60_000;
const MIB = 1024 * 1024;
const WIDTH = 11;

const list = (text: string): number[] =>
  text.split(',').map(part => {
    const number = Number(part);
    if (Number.isSafeInteger(number) && number > 0) return number;
    throw new UsageError(`"${part}" is not a whole number above 0`);
  });
const kindList = (text: string): NodeKind[] =>
  text.split(',').map(part => {
    if (part === 'serve' || part === 'embedded') return part;
    throw new UsageError(`"${part}" is neither serve nor embedded`);
  });
const sizes = orUsage(USAGE, () => list(values.mib ?? '200,500,1000'));
const count = orUsage(USAGE, () => list(values.databases ?? '4'))[0]!;
const seconds = orUsage(USAGE, () => list(values.seconds ?? '30'))[0]!;
const kinds = orUsage(USAGE, () => kindList(values.kinds ?? 'serve,embedded'));

if (!existsSync('/proc/self/clear_refs')) {
  console.error('this needs /proc, which Linux has');
  process.exit(1);
}

/** Returns a figure as a cell of the table, marked if it is above its limit. */
function cell(bytes: number, limitBytes: number): string {
  const isAbove = bytes > limitBytes;
  if (isAbove) process.exitCode = 1;
  return `${Math.round(bytes / MIB)}${isAbove ? '!' : ''}`.padStart(WIDTH);
}

async function measure(kind: NodeKind, mib: number): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-memory-'));
  const node = await MeasuredNode.start(kind, path.join(folder, 'data'));
  try {
    const data = await fill(node.address, count, mib * MIB);
    const cells = [`${Math.round(data / MIB)}`.padStart(WIDTH), cell(node.takePeakBytes(), busyLimit(data))];
    await keepBusy(node.address, count, seconds * 1000);
    cells.push(cell(node.takePeakBytes(), busyLimit(data)));
    await setTimeout(IDLE_MS);
    cells.push(cell(node.residentBytes, idleLimit(data)));
    await node.restart();
    cells.push(cell(node.residentBytes, idleLimit(data)));
    console.log(kind.padEnd(WIDTH) + cells.join(''));
  } finally {
    await node.stop();
    rmSync(folder, { recursive: true });
  }
}

console.log(
  'node'.padEnd(WIDTH) + ['databases', 'inserts', 'load', 'idle', 'restarted'].map(t => t.padStart(WIDTH)).join(''),
);
for (const kind of kinds) for (const mib of sizes) await measure(kind, mib);
