/** Creates, finds and damages data directories that use the page file. */

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { PAGE_SIZE, PAGES_PER_TABLE } from '../../../src/core/pages/index.ts';
import { decodeRootFile, isRootFile, parseFileName } from '../../../src/core/disk-format/index.ts';
import { Child } from '../child.ts';
import { ROOT } from '../paths.ts';
import type { Scope } from '../temporary.ts';
import { until } from '../wait.ts';

/** Replaces the CLI's `main.js`, for `serve` only. */
export const PAGED_MAIN: string = path.join(ROOT, 'dist/test/support/cluster/paged-node.js');

const DEADLINE_MS = 60_000;

/** Runs a node with a page file during `work`, and then sends it a signal. */
export async function withPagedNode(
  scope: Scope,
  { address, directory }: { readonly address: string; readonly directory: string },
  args: readonly string[],
  end: 'SIGTERM' | 'SIGKILL',
  work: (address: string) => Promise<void>,
): Promise<void> {
  const child = new Child(scope, process.execPath, [PAGED_MAIN, '--address', address, '--dir', directory, ...args]);
  await child.line(/^ready /, DEADLINE_MS);
  await work(address);
  await rootFileWritten(directory);
  child.signal(end);
  await child.end(DEADLINE_MS);
}

export const rootFileWritten = (directory: string): Promise<void> =>
  until(() => rootFiles(directory).length > 0, 'a root file', DEADLINE_MS);

/** Returns the names of the root files, the oldest first. */
export function rootFiles(directory: string): string[] {
  const indexOf = (name: string): number => Number(name.split('-')[2]);
  const isRoot = (name: string): boolean => {
    try {
      return isRootFile(readFileSync(path.join(directory, name)));
    } catch {
      // A running node has removed it.
      return false;
    }
  };
  const snapshots = readdirSync(directory).filter(name => parseFileName(name)?.kind === 'snapshot');
  return snapshots.filter(isRoot).sort((a, b) => indexOf(a) - indexOf(b));
}

/** Flips a bit in a page of the newest root file, or in the table that has the page's location. */
export function damagePage(directory: string, database: string, page: number, what: 'page' | 'table' = 'page'): void {
  const roots = decodeRootFile(readFileSync(path.join(directory, rootFiles(directory).at(-1)!)));
  const { root } = roots.find(({ name }) => Buffer.from(name).toString() === database)!.stored;
  const file = path.join(directory, 'pages');
  const pages = readFileSync(file);
  const table = root[2 * Math.floor((page - 1) / PAGES_PER_TABLE)]!;
  const slot = what === 'table' ? table : pages.readInt32LE(table * PAGE_SIZE + 8 * ((page - 1) % PAGES_PER_TABLE));
  pages[slot * PAGE_SIZE + 2000]! ^= 1;
  writeFileSync(file, pages, { flag: 'r+' });
}
