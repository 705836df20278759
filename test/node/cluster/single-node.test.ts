/** A node whose options name no other node cannot be one of several members. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'node:test';
import { administer } from '../../../src/client/index.ts';
import { Node } from '../../../src/node/index.ts';
import { run } from '../../support/child.ts';
import { MAIN, ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { DEADLINE_MS, until } from '../../support/wait.ts';

const QUIET = { thread: false, stderrLevel: 'silent' } as const;

const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

for (const listsItself of [false, true]) {
  test(`a node ${listsItself ? 'that lists only itself' : 'without a join list'} grows only with a complete list`, async t => {
    const all = [await freeAddress(), await freeAddress()];
    const [address, other] = all as [string, string];
    const alone = { ...QUIET, address, directory: temporaryDirectory(t), join: listsItself ? [address] : undefined };
    const cluster = administer({ servers: [address], acquireTimeoutMs: DEADLINE_MS });
    let id: bigint;
    {
      await using node = await Node.start(alone);
      id = node.id;
      await cluster.bootstrap();
      await assert.rejects(cluster.add({ id: 2n, address: other }), /accepts no members, .* the option join/);
      assert.equal(node.configuration.servers.length, 1);
    }
    {
      await using _first = await Node.start({ ...alone, join: all });
      await using second = await Node.start({ ...QUIET, address: other, directory: temporaryDirectory(t), join: all });
      await until(() => second.role === 'standby', 'the second node joins');
    }
    await assert.rejects(Node.start(alone), {
      code: 'CONFIGURATION',
      hint: new RegExp(`the option join set to ${all.join()} `),
    });
    await using withId = await Node.start({ ...alone, id });
    assert.equal(withId.configuration.servers.length, 2);
  });
}

test('off loopback, run and the synchronous driver need a join list, unless the node has data', async t => {
  const [address, bind, directory] = ['db.test:9001', await freeAddress(), temporaryDirectory(t)];
  const driver = pathToFileURL(path.join(ROOT, 'dist/lib/drivers/sync/index.js')).href;
  const program = `import Database from '${driver}'; new Database('app.db', ${JSON.stringify({ address, bind, directory })})`;
  const application = ['--input-type=module', '-e', program];
  const supervisor = [MAIN, 'run', '--address', address, '--bind', bind, '--dir', directory, '--', 'true'];
  const cwd = temporaryDirectory(t);
  for (const args of [application, supervisor]) {
    const { code, stderr } = await run(t, process.execPath, args, { cwd });
    assert.equal(code, 1, stderr);
    assert.match(stderr, /has no join list/);
  }
  await (await Node.start({ ...QUIET, address, bind, directory })).close();
  const { code, stderr } = await run(t, process.execPath, application, { cwd });
  assert.equal(code, 0, stderr);
});
