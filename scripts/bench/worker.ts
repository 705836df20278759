/** Runs one benchmark and sends its result to `bench.ts`: `worker.js NAME DIRECTORY PLAN`. */

import { BENCHMARKS } from './catalog.ts';
import { interferenceBetween, sampleMachine } from './interference.ts';
import type { Plan } from './plan.ts';
import type { Result } from './tables.ts';

const [name, directory, plan] = process.argv.slice(2) as [string, string, string];
// If `bench.ts` is killed, nothing else would stop the servers.
process.once('disconnect', () => process.kill(-process.pid, 'SIGKILL'));
const before = sampleMachine();
const tables = (await BENCHMARKS[name]!.measure(directory, JSON.parse(plan) as Plan)) ?? { tables: [] };
process.send!({ ...tables, interference: before && interferenceBetween(before, sampleMachine()!) } satisfies Result);
