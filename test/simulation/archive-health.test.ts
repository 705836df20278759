/** The archiver notices objects that disappear under an idle cluster, and makes the newest entry restorable again. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HOUR_MS } from '../../src/archive/archived-node.ts';
import { ArchiveWorld } from './archive-world.ts';

/** The limit that the backup guide states for an idle cluster. */
const IDLE_NOTICE_MS = 330_000;

const ACCIDENTS: Record<string, (world: ArchiveWorld) => void> = {
  'all objects are removed': ({ objects }) => objects.stored.clear(),
  'all log objects are truncated': world => {
    for (const path of [...world.paths('log'), ...world.paths('merged')])
      world.objects.stored.set(path, { bytes: new Uint8Array(), listedMs: 0 });
  },
};

for (const [name, accident] of Object.entries(ACCIDENTS)) {
  test(`reports a risk and repairs the archive when ${name}`, async () => {
    const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0, secret: new Uint8Array(32) });
    const risk = (): string | undefined => world.leader!.archiver!.findings[0]?.message;
    const until = async (isDone: () => boolean): Promise<void> => {
      for (let ms = 0; !isDone(); ms += 100) await world.sleep(100).then(() => assert.ok(ms < IDLE_NOTICE_MS, risk()));
    };
    await world.run(async () => {
      for (let i = 0; i < 10; i++) world.commit();
      await world.sleep(HOUR_MS / 2);
      assert.equal(risk(), undefined);
      accident(world);
      await until(() => risk() !== undefined);
      await until(() => risk() === undefined);
      await world.assertRestores(world.checkpoint(), undefined);
    });
  });
}

test('reports a request that hangs, and stops without waiting for it', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1 });
  await world.run(async () => {
    await world.sleep(5000);
    world.objects.delayMs = () => HOUR_MS;
    world.commit();
    await world.sleep(31_000);
    const archiver = world.leader!.archiver!;
    assert.match(archiver.report.problem ?? '', /has not responded/);
    const startMs = world.scheduler.nowMs;
    await archiver.stop();
    assert.ok(world.scheduler.nowMs - startMs < 4000);
  });
});
