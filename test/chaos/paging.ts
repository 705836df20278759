/**
 * Thresholds of a few pages for every second machine, so that real threads race with evictions and sweeps. Such a
 * machine flushes and spills above 8 pages, takes a snapshot every 20 entries, and runs its reads on runners. Its
 * mirrors cache 16 pages. A checksum error in any node's log fails the test.
 */

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { PAGE_SIZE } from '../../src/core/pages/index.ts';
import { Violation } from '../simulation/history.ts';
import type { PageThresholds } from '../simulation/paging.ts';
import { patchedBuild, type Patch } from '../support/builds/patched-build.ts';
import { MAIN, ROOT } from '../support/paths.ts';

/** With `maxFastMs: 0`, all reads run on runners. `cacheBytes` also makes the mirrors of secondary processes partial. */
export const PAGED_ENGINE: PageThresholds & { readonly maxFastMs: number } = {
  ...{ flushBytes: 8 * PAGE_SIZE, spillBytes: 8 * PAGE_SIZE, cacheBytes: 16 * PAGE_SIZE },
  maxFastMs: 0,
};
export const PAGED_SNAPSHOT_THRESHOLD = 20;

const CONVERTED = 'the databases are now in the page file';
/** No fault of a chaos run damages a file. */
const NEVER = /^.*(?:has a wrong checksum|the page file is damaged|the page file failed).*$/m;

/** Returns the command line of a build that has `PAGED_ENGINE` as its defaults, because `serve` has no flags for them. */
export function pagedMain(patches: readonly Patch[] = []): string {
  const find = 'const { sqlite = {}, ...limits } = given;';
  const replace = `const { sqlite = {}, ...limits } = { ...given, ...${JSON.stringify(PAGED_ENGINE)} };`;
  const scope = { after: (work: () => unknown) => void process.once('exit', () => void work()) };
  return path.join(
    patchedBuild(scope, [{ file: 'node/options', find, replace }, ...patches]),
    path.relative(ROOT, MAIN),
  );
}

/** Returns how often a node has moved its databases to the page file. Throws `Violation` if that file had errors. */
export function checkPagedLog(file: string): number {
  const log = readFileSync(file, 'utf8');
  const line = NEVER.exec(log)?.[0];
  if (line !== undefined) throw new Violation(`${file}: ${line}`);
  return log.split(CONVERTED).length - 1;
}
