/** A release is installed over a running node. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Worker } from 'node:worker_threads';
import { nodejsHost } from '../../src/base/host/index.ts';
import { VERSION } from '../../src/base/lib/version.ts';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { connect } from '../../src/client/index.ts';
import { Child, run } from '../support/child.ts';
import { fullTest, gateTestIf, IS_GATE } from '../support/gate.ts';
import { install } from '../support/install.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { until } from '../support/wait.ts';

const SLOW_READ =
  'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 2e6) SELECT count(*) FROM c';
const VERSION_FILE = 'src/base/lib/version.js';
const READ_PROGRAM = 'lib/core/engine/runners/read-program.js';

async function serve(t: TestContext) {
  const { root, main } = install(t);
  const [address, http] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const flags = ['--address', address, '--http', http, '--dir', path.join(root, 'data')];
  const child = new Child(t, process.execPath, [main, 'serve', ...flags]);
  await child.line(/^ready/);
  const db = await connect({ servers: [address], database: 'app' });
  t.after(() => db.close());
  await db.exec('CREATE TABLE t (a)');
  const remove = (name: string) => rmSync(path.join(root, 'dist', name), { recursive: true });
  const replace = (name: string, from: string, to: string) => {
    const file = path.join(root, 'dist', name);
    const text = readFileSync(file, 'utf8');
    remove(name);
    writeFileSync(file, text.replace(from, to));
  };
  return { address, http, child, db, remove, replace };
}

type Change = (node: Awaited<ReturnType<typeof serve>>) => void;
const CASES: [name: string, isInGate: boolean, change: Change, error: RegExp][] = [
  ['another version', true, node => node.replace(VERSION_FILE, VERSION, '99.0.0'), /99\.0\.0 was installed.*restart/],
  ['a replaced module', true, node => node.replace(READ_PROGRAM, 'export', '\nexport'), /was replaced.*restart/],
  ['a missing directory', false, node => node.remove('lib/dqlite-node-chunks'), /was removed.*restart/],
  ['a missing package', false, node => node.remove('.'), /was removed.*restart/],
];

test('an embedded node names a file that a build has left out', async t => {
  const { root } = install(t);
  rmSync(path.join(root, 'dist', VERSION_FILE));
  const program = `const { Node } = await import('./dist/lib/node/index.js');
    await Node.start({ address: '127.0.0.1:${await freePort()}', directory: 'data' });`;
  const { stderr } = await run(t, process.execPath, ['--input-type=module', '-e', program], { cwd: root });
  assert.match(stderr, /version\.js is missing: .*include all of dqlite-node\/dist in the build/);
});

describe('a running node', () => {
  for (const [name, isInGate, change, error] of CASES) {
    gateTestIf(isInGate)(`survives ${name}, and asks for a restart`, async t => {
      const node = await serve(t);
      change(node);
      await assert.rejects(node.db.query(SLOW_READ), error);
      await assert.rejects(node.db.exec(`INSERT INTO t ${SLOW_READ}`), error);
      await node.db.exec('INSERT INTO t VALUES (1)');
      assert.equal((await fetch(`http://${node.http}/`, { headers: { accept: 'text/html' } })).status, 503);
      assert.equal((await fetch(`http://${node.http}/metrics`)).status, 200);
      const status = () => clusterStatus(nodejsHost(), [node.address]);
      // A rehearsal takes 12 s, and finds a single module only after up to ten rounds.
      if (!IS_GATE && name !== 'a replaced module')
        await until(async () => error.test((await status()).problems.join()), 'a rehearsal');
      const { warnings, restartBlockers } = await status();
      assert.match(warnings.join(), /restart this node/);
      assert.deepEqual(restartBlockers, []);
      node.child.signal('SIGTERM');
      assert.equal((await node.child.end()).code, 0, node.child.stderr);
    });
  }

  fullTest('still starts threads after the same release is installed again', async t => {
    const node = await serve(t);
    for (const name of [VERSION_FILE, READ_PROGRAM]) node.replace(name, '', '');
    assert.equal((await node.db.query(SLOW_READ)).length, 1);
  });
});

test("lazy imports work in a bundle that contains the build machine's import.meta.url", async () => {
  const url = pathToFileURL(path.join(ROOT, 'dist/src/base/host/installation.js'));
  const bundle = readFileSync(url, 'utf8')
    .replaceAll('import.meta.url', "'file:///build-machine/dist/src/base/host/installation.js'")
    .replaceAll(/from ['"](\..*)['"]/g, (_, name) => `from "${new URL(name, url).href}"`);
  const { lazyImport, watchInstallation } = await import(`data:text/javascript,${encodeURIComponent(bundle)}`);
  assert.equal(await lazyImport(async () => 'loaded')(), 'loaded');
  await watchInstallation()();
});

test('threads and helper processes refuse to work for an older release', async t => {
  const entry = path.join(ROOT, 'dist/lib/base/host/dqlite-node-thread.js');
  const worker = new Worker(entry, { workerData: { module: READ_PROGRAM } });
  assert.match(String(await once(worker, 'error')), /installed over the running older release/);
  const { code, stdout } = await run(t, process.execPath, [entry, 'archive-helper', 'archive']);
  assert.deepEqual({ code, stdout }, { code: 1, stdout: '' });
});
