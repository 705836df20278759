import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { replaceVersion } from '../scripts/version/replace.ts';
import { VERSION } from '../src/base/lib/version.ts';
import { ROOT } from './support/paths.ts';

const replace = (file: string, text: string, from = '1.0.0', to = '1.1.0-rc.1'): string =>
  replaceVersion(file, text, { from, to }, '2027-02-03');

for (const [text, expected = text] of [
  ['image: dqlite-node:1.0.0', 'image: dqlite-node:1.1.0-rc.1'],
  ['npm install ./dqlite-node-1.0.0.tgz', 'npm install ./dqlite-node-1.1.0-rc.1.tgz'],
  ['This is version 1.0.0.', 'This is version 1.1.0-rc.1.'],
  ['Measured with dqlite-node 1.0.0 and Node.js 24'],
  ['| Leases | 1.0.0 on the leader |'],
  ['dqlite-node:1.0.0-rc.2 dqlite-node:1.0.01'],
  ['"node_modules/other": {\n  "version": "1.0.0"'],
] as const) {
  test(`a new version ${expected === text ? 'keeps' : 'changes'} ${JSON.stringify(text)}`, () => {
    assert.equal(replace('file', text), expected);
  });
}

test('a new version realigns the output of status', () => {
  const table = (header: string, known: string, unknown: string): string =>
    `id  address  role   ${header}state\n1   a:1      voter  ${known}up to date\n2   b:1      voter  ${unknown}down\n\nrest`;
  const expected = table('version     ', '1.1.0-rc.1  ', '?           ');
  assert.equal(replace('file', table('version  ', '1.0.0    ', '?        ')), expected);
});

test("a new version dates the changelog's open entry, and keeps its history", () => {
  const changelog = (heading: string): string => `# Changelog\n\n## ${heading}\n\n## 1.0.0\n\nPull dqlite-node:1.0.0`;
  assert.equal(replace('CHANGELOG.md', changelog('Unreleased')), changelog('1.1.0-rc.1 (2027-02-03)'));
});

test('a new version leaves no trace of the current one in the package, the deployment files and the tutorial', () => {
  const deployment = ['Dockerfile', 'compose.yaml', 'kubernetes.yaml', 'kubernetes-maintenance.yaml'];
  const others = ['package.json', 'src/base/lib/version.ts', 'test/cli/status.txt', 'docs/tutorial.md'];
  for (const file of [...deployment.map(name => `deploy/${name}`), ...others]) {
    const text = readFileSync(path.join(ROOT, file), 'utf8');
    assert.ok(text.includes(VERSION), `${file} names the current version`);
    assert.ok(!replace(file, text, VERSION, '99.0.0').includes(VERSION), file);
  }
});
