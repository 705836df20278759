/** Reads an archived state in a new process, whose peak memory is then that of the task: `history-load.js TASK`. */

import { openPast } from '../../src/recovery/point-in-time/index.ts';
import { residentMib } from './processes.ts';

export interface Task {
  readonly name: string;
  readonly archive: string;
  readonly at: string;
  readonly database: string;
  readonly target: string;
  readonly sql?: string | undefined;
}

export interface Outcome {
  readonly rows: unknown;
  readonly peakMib: number;
  readonly cpuMs: number;
}

const { name, archive, at, database, target, sql } = JSON.parse(process.argv[2]!) as Task;
const past = await openPast({ archive, at: new Date(at) });
let rows: unknown;
if (name === 'file') await past.save(database, target);
else if (name === 'directory') await past.saveDirectory(target, '127.0.0.1:9001');
else {
  const db = past.connect(database);
  rows = await db.query(sql!, [], { rows: 'array' });
  await db.close();
}
await past.close();
const { user, system } = process.cpuUsage();
// Unlike `maxRSS`, this does not include the memory of the parent process.
const peakMib = residentMib({ child: process });
console.log(JSON.stringify({ rows, peakMib, cpuMs: (user + system) / 1000 } satisfies Outcome));
