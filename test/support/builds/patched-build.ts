/** A copy of the compiled project with a few changes: planted bugs, or limits that no option sets. */

import assert from 'node:assert/strict';
import { cpSync, linkSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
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

/** The files that the patched builds of this process share. `dist` may be on another file system, or be rebuilt. */
let sharedCopy: string | undefined;

function copyBuild(): string {
  const copy = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
  const filter = (file: string): boolean => !/\.(?:map|d\.ts)$/.test(file);
  for (const name of ['src', 'require', 'test', 'scripts']) {
    cpSync(path.join(ROOT, 'dist', name), path.join(copy, name), { recursive: true, filter });
  }
  return copy;
}

function linkTree(from: string, to: string): void {
  mkdirSync(to);
  for (const entry of readdirSync(from, { withFileTypes: true })) {
    const link = entry.isDirectory() ? linkTree : linkSync;
    link(path.join(from, entry.name), path.join(to, entry.name));
  }
}

/** Returns the root of the copy, or the project's root if there are no patches. Its files are hard links: do not edit them. */
export function patchedBuild(scope: Scope, patches: readonly Patch[]): string {
  if (patches.length === 0) return ROOT;
  const root = temporaryDirectory(scope);
  sharedCopy ??= copyBuild();
  linkTree(sharedCopy, path.join(root, 'dist'));
  // The patches apply to the separate modules, which therefore replace the bundle.
  symlinkSync('src', path.join(root, 'dist/lib'));
  for (const name of ['node_modules', 'package.json', 'src', 'test', 'scripts']) {
    symlinkSync(path.join(ROOT, name), path.join(root, name));
  }
  for (const patch of patches) {
    const text = patched(patch, root);
    rmSync(fileOf(root, patch));
    writeFileSync(fileOf(root, patch), text);
  }
  return root;
}
