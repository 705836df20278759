/** A node whose directory is deleted or replaced while it runs. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { messageOf } from '../../src/base/lib/errors.ts';
import { DIRECTORY, NodeWorld } from './node-world.ts';

/** What docs/reference/data-directory.md promises. */
const PROMISED_MS = 100;
const HEARTBEAT_MS = 500;

async function inWorld(work: (world: NodeWorld) => Promise<void>): Promise<void> {
  const world = new NodeWorld({ seed: 1 });
  await world.scheduler.run(work(world));
}

test('a node stops acknowledging writes within 0.1 s after its directory is replaced, and does not touch the new one', () =>
  inWorld(async world => {
    await world.start();
    const client = await world.connect('x.db');
    await client.exec('CREATE TABLE t (a)');
    const { clock, files } = world.host;
    let replacedMs = Infinity;
    let lastMs = 0;
    const writing = (async () => {
      for (;;) {
        await client.exec('INSERT INTO t VALUES (1)');
        lastMs = clock.monotonicMs();
      }
    })();
    writing.catch(() => {});
    await world.sleep(1000);
    files.disk.replaceDirectory(DIRECTORY);
    replacedMs = clock.monotonicMs();
    assert.ok(replacedMs - lastMs < 20, 'the client was writing');
    await assert.rejects(world.answered(writing, 'the end of the writes'));
    assert.ok(
      lastMs - replacedMs <= PROMISED_MS,
      `acknowledged ${lastMs - replacedMs} ms after the end of the directory`,
    );
    assert.match(messageOf(world.failures[0]), /^\/data was deleted or replaced/);
    await world.answered(world.node!.close(), 'the end of the node');
    assert.deepEqual(await files.list(DIRECTORY), []);
  }));

test('an idle node also stops when its directory is replaced', () =>
  inWorld(async world => {
    await world.start();
    world.host.files.disk.replaceDirectory(DIRECTORY);
    await world.sleep(2 * HEARTBEAT_MS);
    assert.match(messageOf(world.failures[0]), /^\/data was deleted or replaced/);
    await world.answered(world.node!.close(), 'the end of the node');
    assert.deepEqual(await world.host.files.list(DIRECTORY), []);
  }));
