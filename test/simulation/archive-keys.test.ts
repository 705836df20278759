/** Secret rotation: which secrets decrypt the archive, and what the nodes report about that. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HOUR_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { updateClusterRecord } from '../../src/recovery/archive/cluster-record.ts';
import { decryptionKeys, ensureKeys } from '../../src/recovery/archive/keys.ts';
import { wrappingKeyId } from '../../src/base/host/index.ts';
import { encodeHex } from '../../src/base/lib/bytes.ts';
import { ArchiveWorld, CLUSTER } from './archive-world.ts';

const [OLD, NEW] = [new Uint8Array(32).fill(1), new Uint8Array(32).fill(2)];

function scenario(name: string, play: (world: ArchiveWorld) => Promise<void>): void {
  test(name, async () => {
    const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0, secret: OLD });
    await world.run(async () => {
      world.commit();
      await world.sleep(20 * MINUTE_MS);
      assert.deepEqual(findings(world), []);
      await play(world);
    });
  });
}

function findings({ nodes }: ArchiveWorld): string[] {
  const own = nodes[0]!.archiver!.findings.filter(({ kind }) => /key|secret/.test(kind));
  return own.map(({ kind, severity }) => `${severity} ${kind}`);
}

async function useSecrets(world: ArchiveWorld, ...secrets: Uint8Array[]): Promise<void> {
  world.secrets = secrets;
  world.nodes[0]!.archiver!.secretsChanged();
  await world.sleep(3000);
}

async function restart(world: ArchiveWorld): Promise<void> {
  const node = world.nodes[0]!;
  node.kill();
  node.start();
  world.elect(node);
  await world.sleep(3000);
}

const keyPaths = ({ objects }: ArchiveWorld, secret: Uint8Array): string[] =>
  [...objects.stored.keys()].filter(path => path.endsWith(`-${wrappingKeyId(secret)}.key`));

scenario(
  'an idle cluster stores its archive key under a new secret, and reports when the old secret can be removed',
  async world => {
    const before = world.checkpoint();
    world.secrets = [OLD, NEW];
    assert.deepEqual(findings(world), ['warning archive-key-pending']);
    await useSecrets(world, OLD, NEW);
    assert.deepEqual(findings(world), ['warning secret-rotation']);
    world.secrets = [NEW];
    await restart(world);
    assert.deepEqual(findings(world), []);
    await world.assertRestores(before);
    assert.equal(keyPaths(world, NEW).length, 1);
  },
);

scenario(
  'a secret rotation during an archive outage is reported as a problem until the archive is back',
  async world => {
    world.objects.faults = { failureRate: 1, listLagMs: 0 };
    world.objects.delayMs = ({ kind }) => (kind === 'write' ? HOUR_MS : 0);
    await useSecrets(world, OLD, NEW);
    assert.deepEqual(findings(world), ['warning archive-key-pending']);
    await useSecrets(world, NEW, OLD);
    assert.deepEqual(findings(world), ['problem archive-key-pending']);
    await useSecrets(world, NEW);
    assert.deepEqual(findings(world), ['problem archive-key-pending']);
    world.objects.faults = { failureRate: 0, listLagMs: 0 };
    world.objects.delayMs = () => 0;
    await world.sleep(3 * MINUTE_MS);
    assert.deepEqual(findings(world), []);
    await world.assertRestores(world.checkpoint());
  },
);

scenario(
  'an archive key that no secret decrypts is reported as a problem until the old secret is back',
  async world => {
    const before = world.checkpoint();
    world.secrets = [NEW];
    await restart(world);
    assert.deepEqual(findings(world), ['problem archive-key-unreadable']);
    assert.ok([...world.logged.keys()].some(line => line.includes('new commits use another key')));
    assert.match(
      (await world.nodes[0]!.archiver!.verify()).defect ?? '',
      /none of the supplied secrets can decrypt it/,
    );
    await world.sleep(MINUTE_MS);
    world.commit();
    await world.sleep(MINUTE_MS);
    await world.assertRestores(world.checkpoint(), undefined);
    assert.deepEqual(findings(world), ['problem archive-key-unreadable']);
    await useSecrets(world, NEW, OLD);
    await useSecrets(world, NEW);
    assert.deepEqual(findings(world), []);
    await world.assertRestores(before);
  },
);

scenario('a damaged copy of the archive key is replaced before the old secret is declared unneeded', async world => {
  await useSecrets(world, OLD, NEW);
  world.damage(keyPaths(world, NEW)[0]!);
  await useSecrets(world, NEW, OLD);
  assert.deepEqual(findings(world), ['warning secret-rotation']);
  world.secrets = [NEW];
  await world.assertRestores(world.checkpoint());
});

scenario('a secret rotation also covers the archives from which this cluster was restored', async world => {
  const objects = world.objects.openAs('test', world.clock);
  const lineage = [CLUSTER, 'a'.repeat(32), 'b'.repeat(32)];
  const keys: (readonly Uint8Array[])[] = [];
  for (const [i, cluster] of lineage.entries()) {
    keys.push((await ensureKeys(objects, cluster, [OLD], world.random, undefined)).all);
    // The last record closes a cycle.
    const origin = { kind: 'restored', cluster: lineage[(i + 1) % lineage.length]!, entry: 1 } as const;
    await updateClusterRecord(objects, cluster, async () => ({ addresses: [], beganMs: 0, origin }));
  }
  await useSecrets(world, NEW, OLD);
  for (const [i, cluster] of lineage.entries())
    assert.deepEqual((await decryptionKeys(objects, cluster, [NEW])).map(encodeHex), keys[i]!.map(encodeHex));

  await objects.remove(keyPaths(world, NEW).filter(path => path.startsWith('b')));
  world.secrets = [NEW];
  await restart(world);
  assert.deepEqual(findings(world), ['problem archive-key-unreadable']);
  await objects.remove([...world.objects.stored.keys()].filter(path => !path.startsWith(CLUSTER)));
  await world.sleep(2 * MINUTE_MS);
  assert.deepEqual(findings(world), []);
  assert.deepEqual(await objects.list(`${lineage[1]}/`), [], 'a deleted archive stays deleted');
});
