/** Groups small test files into one process, because loading and optimizing the code costs more than their tests. */

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../../test/support/paths.ts';
import { isSlow } from './durations.ts';
import { maySkip } from './skips.ts';

const FILES_PER_PROCESS = 8;
/** A batch stays within one of these directories. The others test the host, the drivers or processes, which have global state. */
const DIRECTORIES = [
  'src/base/lib/',
  'src/base/simulation/',
  'src/base/sql/',
  'src/cli/',
  'src/client/',
  'src/core/',
  'src/node/',
  'src/protocol/',
  'src/recovery/',
  'test/client/',
  'test/core/',
  'test/node/http/',
  'test/recovery/',
  'test/simulation/',
];
/** Matches a file that measures or changes its process, or uses the synchronous driver. */
const NEEDS_OWN_PROCESS = /\bprocess\.(?!execPath|platform)|globalThis|node:v8|drivers\/sync|support\/memory/;

function directoryOf(file: string): string | undefined {
  if (isSlow(file) || maySkip(file)) return undefined;
  if (NEEDS_OWN_PROCESS.test(readFileSync(path.join(ROOT, file), 'utf8'))) return undefined;
  return DIRECTORIES.find(directory => file.startsWith(directory));
}

/** Returns the files of each process, in the order of their first files. */
export function batchesOf(files: readonly string[]): string[][] {
  const batches: string[][] = [];
  const latest = new Map<string, string[]>();
  for (const file of files) {
    const key = directoryOf(file) ?? file;
    let batch = latest.get(key);
    if (batch === undefined || batch.length === FILES_PER_PROCESS) {
      batch = [];
      batches.push(batch);
      latest.set(key, batch);
    }
    batch.push(file);
  }
  return batches;
}
