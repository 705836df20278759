/**
 * Debian's LXD daemon in private namespaces, with dqlite-node in place of C dqlite (lxd-shim.c). It needs the packages
 * `lxd` and `lxd-client`.
 *
 * lxd-process.ts drives a standalone daemon: from an empty directory, from C dqlite and back, with concurrent `lxc`
 * calls, and across `kill -9`.
 *
 * lxd-cluster-process.ts drives three members that connect through LXD's dial function. The gate omits these tests. The
 * first member runs on dqlite-node in one test, and on C dqlite in the other. Two members join it, the leader is killed
 * twice under writes, and every acknowledged write is checked. The first member must install a snapshot, and later
 * serve that data as the leader. The nodes keep a short log for this, and the shim ignores LXD's snapshot, latency and
 * failure domain settings.
 *
 * Not covered: snapshots sent by C dqlite, partitions, member removal and instances.
 */

import assert from 'node:assert/strict';
import path from 'node:path';
import { before, test } from 'node:test';
import { namespacesMissing } from '../chaos/namespaces.ts';
import { run } from '../support/child.ts';
import { needPrograms } from '../support/cluster/peers.ts';
import { fullTest } from '../support/gate.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import type { Implementation } from './lxd-daemon.ts';
import type { Round } from './lxd-process.ts';

before(() => needPrograms('lxd', 'lxc', 'gcc'));

const skip = namespacesMissing() ?? false;

/** Even root gets a user namespace, because LXD would otherwise load kernel modules and change the machine's settings. */
const NAMESPACES = ['--user', '--map-root-user', '--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc'];
const SETUP = [
  // LXD looks up its image server at startup. It has no route out, and gets no name server either.
  'if [ -e /etc/resolv.conf ]; then mount --bind /dev/null /etc/resolv.conf; fi',
  'mount -t tmpfs tmpfs /run',
  'ip link set lo up',
];
/** The shell remains process 1, and reaps the node of a killed daemon. */
const INIT = ['sh', '-ec', `${SETUP.join('; ')}; "$@"; exit`, 'sh'];

async function runInNamespaces(scope: Scope, script: string, args: readonly string[]): Promise<void> {
  const directory = temporaryDirectory(scope);
  const shim = path.join(directory, 'shim.so');
  const source = path.join(ROOT, 'test/interop/lxd-shim.c');
  const compiled = await run(scope, 'gcc', ['-Wall', '-Werror', '-shared', '-fPIC', '-o', shim, source]);
  assert.equal(compiled.code, 0, compiled.stderr);
  const program = [process.execPath, path.join(ROOT, 'dist/test/interop', script), ...args];
  const { code, stdout, stderr } = await run(scope, 'unshare', [...NAMESPACES, ...INIT, ...program], {
    cwd: directory,
    // LXD would use a proxy from the environment to reach other members.
    env: { PATH: process.env['PATH'], HOME: directory },
    deadlineMs: 480_000,
  });
  assert.equal(code, 0, stdout + stderr);
}

const play = (scope: Scope, ...rounds: readonly Round[]): Promise<void> =>
  runInNamespaces(scope, 'lxd-process.js', rounds);
const playCluster = (scope: Scope, firstMember: Implementation): Promise<void> =>
  runInNamespaces(scope, 'lxd-cluster-process.js', [firstMember]);

test('LXD starts in an empty directory, and keeps its acknowledged writes after kill -9', { skip }, t =>
  play(t, 'ours-killed', 'ours'),
);

test('LXD switches from C dqlite to dqlite-node and back with its data', { skip }, t => play(t, 'c', 'ours', 'c'));

fullTest('an LXD cluster keeps its acknowledged writes across killed leaders and a snapshot transfer', { skip }, t =>
  playCluster(t, 'ours'),
);

fullTest('an LXD cluster with a C member keeps its writes across killed leaders and a snapshot transfer', { skip }, t =>
  playCluster(t, 'c'),
);
