/** The last release keeps its runtime dependencies when the checkout upgrades its own. */

import assert from 'node:assert/strict';
import { cpSync, existsSync, readFileSync, realpathSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { installDependencies, lastReleaseDirectory } from '../support/builds/last-release.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';

interface Manifest {
  readonly version: string;
  readonly dependencies: Readonly<Record<string, string>>;
}

const manifestIn = (directory: string): Manifest =>
  JSON.parse(readFileSync(path.join(directory, 'package.json'), 'utf8')) as Manifest;

function assertInstalled(directory: string, { dependencies }: Manifest): void {
  const modules = path.join(realpathSync(directory), 'node_modules');
  for (const [name, version] of Object.entries(dependencies)) {
    const installed = path.join(modules, name);
    assert.equal(realpathSync(installed), installed, `${name} is a link`);
    assert.equal(manifestIn(installed).version, version, name);
  }
  assert.ok(!existsSync(path.join(modules, 'typescript')), 'a development dependency is installed');
}

test('the last release has a private copy of the dependencies that it pins', () => {
  const directory = lastReleaseDirectory();
  assertInstalled(directory, manifestIn(directory));
});

test('dependencies that match the checkout are copied without npm', t => {
  // npm would fail here, because package.json is missing.
  const directory = temporaryDirectory(t);
  cpSync(path.join(ROOT, 'package-lock.json'), path.join(directory, 'package-lock.json'));
  installDependencies(directory);
  assertInstalled(directory, manifestIn(ROOT));
});
