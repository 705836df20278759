/** The commands in deploy/ use only options that `serve` supports, and are safe at every start. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { VERSION } from '../../src/base/lib/version.ts';
import { engineOptionsOf } from '../../src/node/options.ts';
import { run } from '../support/child.ts';
import { MAIN, ROOT } from '../support/paths.ts';

const MIB = 1024 * 1024;
/** `serve` and its options, as words of one command line, or as items of a YAML list with comments between them. */
const COMMAND = /\bserve((?:(?:\s|\\\n|- |#.*\n)+--\S+)+)/g;

const FILES = { 'dqlite-node.service': 1, 'compose.yaml': 3, 'kubernetes.yaml': 1 };

test('the serve commands in deploy/ use valid options and include the required ones', async t => {
  const help = await run(t, process.execPath, [MAIN, 'serve', '--help']);
  for (const [file, count] of Object.entries(FILES)) {
    const text = readFileSync(path.join(ROOT, 'deploy', file), 'utf8');
    const commands = [...text.matchAll(COMMAND)].map(([, options]) => [...options!.matchAll(/--([a-z-]+)=\S/g)]);
    assert.equal(commands.length, count, file);
    for (const command of commands) {
      const names = command.map(([, name]) => name!);
      for (const name of names)
        assert.match(help.stdout, new RegExp(`^  (--[a-z-]+, )*--${name}\\b`, 'm'), `${file}: --${name}`);
      for (const name of ['address', 'dir', 'join', 'http']) assert.ok(names.includes(name), `${file}: --${name}`);
      assert.ok(!names.includes('id'), `${file}: a node that has lost its data needs a new id`);
    }
  }
});

test('an HTTP port that others can reach requires a token', () => {
  for (const file of ['dqlite-node.service', 'kubernetes.yaml'])
    assert.match(readFileSync(path.join(ROOT, 'deploy', file), 'utf8'), /^[ -]+--http-token-file=/m, file);
});

test('the Dockerfile installs the current version', () => {
  assert.ok(readFileSync(path.join(ROOT, 'deploy/Dockerfile'), 'utf8').includes(`\nARG VERSION=${VERSION}\n`));
});

test('the pods have the current image, and the settings of the restricted Pod Security level', () => {
  const settings = [
    `image: dqlite-node:${VERSION}`,
    'runAsNonRoot: true',
    'seccompProfile: { type: RuntimeDefault }',
    'allowPrivilegeEscalation: false',
    'capabilities: { drop: [ALL] }',
  ];
  for (const file of ['kubernetes.yaml', 'kubernetes-maintenance.yaml']) {
    const lines = readFileSync(path.join(ROOT, 'deploy', file), 'utf8').split(/\n */);
    for (const setting of settings) assert.ok(lines.includes(setting), `${file}: ${setting}`);
  }
});

test('the deployment files give a node an hour to load its databases before treating it as hung', () => {
  const text = readFileSync(path.join(ROOT, 'deploy/kubernetes.yaml'), 'utf8');
  const [, probe = ''] = /^ +startupProbe:\n((?: {12}.*\n)+)/m.exec(text) ?? [];
  const number = (name: string): number => Number(new RegExp(`${name}: (\\d+)`).exec(probe)?.[1]);
  assert.equal(number('periodSeconds') * number('failureThreshold'), 3600);
  assert.match(readFileSync(path.join(ROOT, 'deploy/compose.yaml'), 'utf8'), /^ +start_period: 1h$/m);
});

test('the manifest keeps its pods on separate hosts, waits until they have caught up, and listens on IPv6 too', () => {
  const text = readFileSync(path.join(ROOT, 'deploy/kubernetes.yaml'), 'utf8');
  assert.match(text, /podAntiAffinity:\s+(?:#.*\s+)*required\w+:\s+- topologyKey: kubernetes\.io\/hostname\n/);
  assert.match(text, /readinessProbe:\s+httpGet: \{ path: \/caught-up,/);
  for (const option of ['--bind=[::]:9001', '--http=[::]:8081']) assert.ok(text.includes(`- ${option}\n`), option);
});

test("the manual's service command runs the package's script, because pnpm puts a shell script in .bin", () => {
  const read = (file: string): string => readFileSync(path.join(ROOT, file), 'utf8');
  const { bin } = JSON.parse(read('package.json')) as { bin: Record<string, string> };
  const [, script] = /Run `node [^`]*?(\S+)` directly/.exec(read('docs/operations/deployment.md'))!;
  assert.equal(script, `node_modules/dqlite-node/${bin['dqlite-node']}`);
});

test('all deployment files specify the same minimum memory, with room for the page cache', () => {
  const read = (file: string): string => readFileSync(path.join(ROOT, file), 'utf8');
  const minimumIn = (file: string): number => {
    const [, amount, unit] = /(?:node|--memory` to|MemoryMax to) at least (\d+) ?([MG])/.exec(read(file))!;
    return Number(amount) * (unit === 'G' ? 1024 : 1);
  };
  const mib = minimumIn('docs/reference/limits.md');
  assert.equal(minimumIn('docs/operations/running-a-cluster.md'), mib);
  for (const file of ['Dockerfile', 'dqlite-node.service']) assert.equal(minimumIn(`deploy/${file}`), mib, file);
  assert.ok(1024 * Number(/limits: \{ memory: (\d+)Gi \}/.exec(read('deploy/kubernetes.yaml'))?.[1]) >= mib);
  const { cacheBytes, maxMemoryBytes } = engineOptionsOf({}, mib * MIB);
  assert.deepEqual([Math.round(cacheBytes / MIB), Math.round(maxMemoryBytes / MIB)], [16, 410]);
});

test('the application Compose files use only options that `run` supports', async t => {
  const { stdout: help } = await run(t, process.execPath, [MAIN, 'run', '--help']);
  for (const file of ['deploy/compose-run.yaml', 'deploy/compose-two-machines.yaml']) {
    const options = [...readFileSync(path.join(ROOT, file), 'utf8').matchAll(/^ +- (--[a-z-]+)=/gm)];
    assert.ok(options.length >= 5);
    for (const [, option] of options) assert.match(help, new RegExp(`${option}\\b`));
  }
});
