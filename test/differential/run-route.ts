/** Runs one route of the differential test in a process of its own: the synchronous driver has one node per process. */

import path from 'node:path';
import { Child } from '../support/child.ts';
import { patchedBuild, type Patch } from '../support/builds/patched-build.ts';
import type { Scope } from '../support/temporary.ts';
import type { Counts, WorkloadName } from './play.ts';
import { PLAN_ROUTES } from './routes.ts';

export interface RouteRun {
  readonly workload?: WorkloadName;
  readonly route: string;
  readonly firstSeed: number;
  readonly seeds: number;
  /** Planted bugs. */
  readonly patches?: readonly Patch[];
  /** The directory for V8's code coverage. */
  readonly coverage?: string | undefined;
}

/** `difference`: the statements of the seed that failed, and the two results. */
export type RouteOutcome = { readonly counts: Counts } | { readonly difference: string };

export async function runRoute(scope: Scope, run: RouteRun): Promise<RouteOutcome> {
  const { workload = 'general', route, firstSeed, seeds, patches = [], coverage } = run;
  const root = patchedBuild(scope, [...(PLAN_ROUTES[route]!.patches ?? []), ...patches]);
  const script = path.join(root, 'dist/test/differential/route-process.js');
  const args = [script, workload, route, String(firstSeed), String(seeds)];
  // Cached code makes coverage imprecise.
  const env =
    coverage === undefined
      ? process.env
      : { ...process.env, NODE_V8_COVERAGE: coverage, NODE_COMPILE_CACHE: undefined };
  const child = new Child(scope, process.execPath, args, { env, mayCrash: patches.length > 0 });
  const { code } = await child.end(120_000 + 20_000 * seeds);
  return code === 0 ? { counts: JSON.parse(child.stdout) as Counts } : { difference: child.stderr };
}
