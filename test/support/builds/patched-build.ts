/** A copy of the compiled project with a few changes: planted bugs, or limits that no option sets. */

import assert from 'node:assert/strict';
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../paths.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';

export interface Patch {
  /** Relative to `dist/src`, without `.js`. */
  readonly file: string;
  /** Occurs exactly once in the compiled file. */
  readonly find: string;
  readonly replace: string;
}

const fileOf = (root: string, { file }: Patch): string => path.join(root, 'dist/src', `${file}.js`);

/** Returns the patched text of a compiled file. Throws if the patch does not fit. */
export function patched(patch: Patch, root: string = ROOT): string {
  const parts = readFileSync(fileOf(root, patch), 'utf8').split(patch.find);
  assert.equal(parts.length, 2, `${patch.file}: "${patch.find}" must occur once`);
  const splitsWord = (left: string, right: string): boolean => /\w$/.test(left) && /^\w/.test(right);
  assert.ok(
    !splitsWord(parts[0]!, patch.find) && !splitsWord(patch.find, parts[1]!),
    `${patch.file}: "${patch.find}" must not begin or end inside a word`,
  );
  return parts.join(patch.replace);
}

/** Mutation files call this when they load, so that test/patches.test.ts finds an outdated patch without running them. */
export function assertPatchesApply(patches: readonly Patch[]): void {
  for (const patch of patches) patched(patch);
}

/** Returns the root of the copy, or the project's root if there are no patches. */
export function patchedBuild(scope: Scope, patches: readonly Patch[]): string {
  if (patches.length === 0) return ROOT;
  const root = temporaryDirectory(scope);
  const filter = (file: string): boolean => !/\.(?:map|d\.ts)$/.test(file);
  for (const name of ['dist/src', 'dist/require', 'dist/test', 'dist/scripts']) {
    cpSync(path.join(ROOT, name), path.join(root, name), { recursive: true, filter });
  }
  for (const name of ['node_modules', 'package.json', 'src']) symlinkSync(path.join(ROOT, name), path.join(root, name));
  for (const patch of patches) writeFileSync(fileOf(root, patch), patched(patch, root));
  return root;
}
