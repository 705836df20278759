/**
 * Measures how clients of three nodes are affected while this process, which embeds the leader, is CPU-bound. Any busy process
 * occupies a core, so the baseline is the same load while another process is CPU-bound.
 */

import path from 'node:path';
import { Node } from '../../src/node/index.ts';
import { freePort } from '../../test/support/ports.ts';
import { startNode, untilVoters } from './cluster.ts';
import type { LoadResult } from './load.ts';
import type { Benchmark } from './plan.ts';
import { output } from './processes.ts';
import { load } from './servers.ts';
import { medianCell } from './tables.ts';

/** More than the default election timeout of 3 s. */
const COMPUTING_MS = 4000;
/** The load begins and ends within that time. */
const LOAD_SECONDS = 3;

function compute(): void {
  const endMs = performance.now() + COMPUTING_MS;
  while (performance.now() < endMs);
}

const COMPUTING: Readonly<Record<string, () => unknown>> = {
  nobody: () => {},
  'another process': () =>
    output(process.execPath, ['--eval', `const COMPUTING_MS = ${COMPUTING_MS}; (${compute.toString()})()`]),
  'the application': compute,
};

export const embedded: Benchmark = {
  summary: 'A mixed load while the application that embeds the leader is CPU-bound',
  defaults: { rounds: 5 },
  async measure(directory, { rounds }) {
    const address = `127.0.0.1:${await freePort()}`;
    const node = await Node.start({ id: 1n, address, directory: path.join(directory, '1') });
    for (const id of [2n, 3n]) await startNode(path.join(directory, String(id)), ['--join', address], id);
    await untilVoters(address, 3);
    const mix = (): Promise<LoadResult> => load({ address }, 'mix', 16, LOAD_SECONDS);
    await mix();
    const { term: before } = await node.status();
    const sides = Object.entries(COMPUTING).map(([who, work]) => ({ who, work, turns: [] as LoadResult[] }));
    for (let round = 0; round < rounds; round++) {
      for (const { work, turns } of sides) turns.push((await Promise.all([mix(), work()]))[0]);
    }
    const { term: after } = await node.status();
    const rows = sides.map(({ who, turns }) => [
      who,
      ...(['rate', 'p50', 'p99'] as const).map(field => medianCell(turns, turn => turn[field])),
    ]);
    return {
      tables: [[`Elections: ${after! - before!}.`, [['who computes', 'requests/s', 'p50 µs', 'p99 µs'], ...rows]]],
    };
  },
};
