/** Tests that must all fail, only because their node crashes. `crashes.test.ts` runs them. */

import { once } from 'node:events';
import { test, type TestContext } from 'node:test';
import type { Worker } from 'node:worker_threads';
import { Replica } from '../../../src/core/replica/index.ts';
import { Node } from '../../../src/node/index.ts';
import { createTestCluster } from '../../../src/node/testing/index.ts';
import { PagedWorld } from '../../core/page-file/paged-world.ts';
import { patchedBuild } from '../../support/builds/patched-build.ts';
import { serve } from '../../support/cluster/serve.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { turns, until } from '../../support/wait.ts';

/** Crashes the next node of this thread that handles a tick or a message. Returns whether that has happened. */
function plantBug(t: TestContext): () => boolean {
  function crash(this: Replica): void {
    this.fail(new TypeError('planted bug'));
  }
  const { mock } = t.mock.method(Replica.prototype, 'guardedStep', crash, { times: 1 });
  return () => mock.callCount() > 0;
}

await test('in this thread', async t => {
  const node = await Node.start({ address: '127.0.0.1:0', directory: temporaryDirectory(t), thread: false });
  t.after(() => node.close());
  await until(plantBug(t), 'the node crashes');
});

await test('in a worker thread', async t => {
  const created = once(process, 'worker');
  const node = await Node.start({ address: '127.0.0.1:0', directory: temporaryDirectory(t) });
  const [worker] = (await created) as [Worker];
  await worker.terminate();
  await node.close().catch(() => {});
  await turns(1);
});

for (const [name, statement] of [
  ['serve stops', 'this.fail(error)'],
  ['serve throws', 'throw error'],
]) {
  await test(name, async t => {
    const find = 'export class Replica ';
    const replace = `const error = new TypeError('planted bug');
      process.on('SIGUSR2', () => (Replica.prototype.guardedStep = function () { ${statement}; }));
      ${find}`;
    const root = patchedBuild(t, [{ file: 'core/replica/replica', find, replace }]);
    const { child } = await serve(t, { directory: temporaryDirectory(t), root });
    child.signal('SIGUSR2');
    await child.end();
  });
}

await test('in the simulator', t =>
  PagedWorld.run(1, async world => {
    await world.until(plantBug(t), 'the node crashes');
  }));

await test('in a test cluster', async t => {
  await createTestCluster(t);
  t.after(() => console.error('later cleanup has run'));
  await until(plantBug(t), 'a node crashes');
});
