/** The client on Bun and Deno. */

import assert from 'node:assert/strict';
import { readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { VERSION } from '../../src/base/lib/version.ts';
import { createSecret } from '../../src/base/host/index.ts';
import { Node } from '../../src/node/index.ts';
import { createTestCluster } from '../../src/node/testing/index.ts';
import { CLIENTS, projectWith } from '../support/builds/packages.ts';
import { Child } from '../support/child.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const DEADLINE_MS = 120_000;

/** The packages `bun` and `deno` ship their binaries in platform-specific packages. */
const RUNTIMES = {
  Bun: { scope: '@oven', program: 'bin/bun', args: ['--no-install'] },
  Deno: { scope: '@deno', program: 'deno', args: ['run', '--allow-all', '--no-remote'] },
};

for (const [name, { scope, program, args }] of Object.entries(RUNTIMES)) {
  const check = async (t: TestContext, settings: string[], halfway?: () => Promise<unknown>): Promise<void> => {
    const packages = path.join(CLIENTS, 'node_modules', scope);
    const file = path.join(packages, readdirSync(packages).sort()[0]!, program);
    const cwd = projectWith(t, {}, ['runtime.mjs']);
    writeFileSync(path.join(cwd, 'package.json'), JSON.stringify({ dependencies: { 'dqlite-node': VERSION } }));
    const env = { ...process.env, DENO_DIR: path.join(cwd, 'cache'), DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' };
    const child = new Child(t, file, [...args, 'runtime.mjs', ...settings], { cwd, env });
    await child.line(/^halfway/, DEADLINE_MS);
    await halfway?.();
    child.input('');
    const { code } = await child.end(DEADLINE_MS);
    assert.deepEqual([code, child.stdout], [0, 'halfway\ndone\n'], child.stderr);
  };

  test(`the client survives a failover on ${name}`, async t => {
    const cluster = await createTestCluster(t);
    await check(t, [cluster.servers.join()], () => cluster.killLeader());
  });

  test(`the client connects with a secret on ${name}`, async t => {
    const secretFile = path.join(temporaryDirectory(t), 'cluster.secret');
    writeFileSync(secretFile, createSecret());
    const node = await Node.start({ address: '127.0.0.1:0', directory: temporaryDirectory(t), secretFile });
    await check(t, [node.boundAddress, secretFile]).finally(() => node.close());
  });
}
