/** Measures exact nearest-neighbor search, compared with libSQL, sqlite-vec and pgvector. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { median } from '../../test/support/median.ts';
import { interleave, type Benchmark } from './plan.ts';
import { startCpuClocks } from './processes.ts';
import { newFolder } from './servers.ts';
import { medianCell, number, ratioCell } from './tables.ts';
import { DIMENSIONS, openLibraries, startOurSearch, startPgvector, type VectorSystem } from './vector-systems.ts';

const SIZES = [20_000, 100_000];

/** The vectors are the same in every run, so that no run meets a tie that the systems round differently. */
function vectorOf(seed: string): Float32Array {
  const bytes = createHash('shake128', { outputLength: DIMENSIONS }).update(seed).digest();
  return new Float32Array(new Int8Array(bytes));
}

interface Turn {
  readonly ms: number;
  readonly cpuMs: number;
  readonly ids: string;
}

/** Returns the turns by system and round. Throws if the systems return different rows. */
async function search(
  systems: readonly VectorSystem[],
  rounds: number,
  table: string,
  isFiltered: boolean,
): Promise<Turn[][]> {
  let count = 0;
  const all = await interleave(systems, rounds, async system => {
    const target = vectorOf(`round ${Math.floor(count++ / systems.length)}`);
    const readClocks = startCpuClocks([system.pid]);
    const startMs = performance.now();
    const rows = await system.nearest(table, isFiltered, target);
    const ms = performance.now() - startMs;
    assert.equal(rows.length, 10);
    return { ms, cpuMs: readClocks()[0]! / 1000, ids: rows.map(row => row['id']).join() };
  });
  const results = all.map(turns => turns.map(({ ids }) => ids));
  for (const [i, { name }] of systems.entries()) assert.deepEqual(results[i], results[0], `${name} found other rows`);
  return all;
}

export const vectors: Benchmark = {
  summary:
    'Exact vector search, compared with libSQL (from test/interop/clients), sqlite-vec (from NODE_PATH) and pgvector',
  defaults: { rounds: 11, 'warm-up': 4, sides: ['libraries'], pgvector: '' },
  sides: ['ours', 'libraries'],
  async measure(directory, plan) {
    const rows = Array.from({ length: Math.max(...SIZES) }, (_, id) => vectorOf(String(id)));
    const tables = new Map(SIZES.map(size => [`item${size}`, rows.slice(0, size)]));
    const others = plan.sides.includes('libraries') ? openLibraries(newFolder(directory, 'libsql'), tables) : [];
    if (plan.pgvector === '') console.error('pgvector requires --pgvector DIR: left out');
    else others.push(...(await startPgvector(plan.pgvector, newFolder(directory, 'postgres'), tables)));
    const systems = [await startOurSearch(newFolder(directory, 'ours'), tables), ...others];
    const headings = ['vectors', ...systems.map(({ name }) => name)];
    const [elapsed, cpu, first] = [[[...headings, 'fastest other : ours']], [headings], [headings]];
    for (const [table, { length }] of tables) {
      for (const isFiltered of [false, true]) {
        const name = `${number(length)}${isFiltered ? ', filtered' : ''}`;
        const warmUp = await search(systems, plan['warm-up'], table, isFiltered);
        const all = await search(systems, plan.rounds, table, isFiltered);
        const [ours, ...theirs] = all.map(turns => turns.map(({ ms }) => ms));
        const [fastest] = theirs.sort((a, b) => median(a) - median(b));
        elapsed.push([name, ...all.map(turns => medianCell(turns, ({ ms }) => ms)), ratioCell(fastest, ours)]);
        cpu.push([name, ...all.map(turns => medianCell(turns, ({ cpuMs }) => cpuMs))]);
        first.push([name, ...warmUp.map(turns => turns.map(({ ms }) => Math.round(ms)).join(' '))]);
      }
    }
    return {
      tables: [
        [
          `Elapsed time per search in ms (lower is better), in ${plan.rounds} rounds after ${plan['warm-up']} warm-up searches.`,
          elapsed,
        ],
      ],
      details: [
        [
          "CPU time per search in ms, without PostgreSQL's parallel workers. That of the libraries includes a few ms for reading the clocks.",
          cpu,
        ],
        ['Elapsed time of each warm-up search in ms.', first],
      ],
    };
  },
};
