/** npm refuses to install a package next to an optional peer that is outside the declared range. */

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const { peerDependencies, peerDependenciesMeta } = JSON.parse(
  readFileSync(path.join(ROOT, 'package.json'), 'utf8'),
) as Record<string, object>;

for (const version of ['0.1.0', '1.0.0-rc.6', '99.0.0']) {
  test(`npm installs the package next to version ${version} of every optional peer`, async t => {
    const project = temporaryDirectory(t);
    const manifests = [
      { name: 'dqlite-node', version: '1.0.0', peerDependencies, peerDependenciesMeta },
      ...Object.keys(peerDependencies!).map(name => ({ name, version })),
    ];
    for (const manifest of manifests) {
      mkdirSync(path.join(project, manifest.name), { recursive: true });
      writeFileSync(path.join(project, manifest.name, 'package.json'), JSON.stringify(manifest));
    }
    const dependencies = Object.fromEntries(manifests.map(({ name }) => [name, `file:${name}`]));
    writeFileSync(path.join(project, 'package.json'), JSON.stringify({ dependencies }));
    const args = ['install', '--offline', '--install-links', '--no-audit', '--no-fund'];
    const { code, stderr } = await run(t, 'npm', args, { cwd: project, deadlineMs: 120_000 });
    assert.equal(code, 0, stderr);
  });
}
