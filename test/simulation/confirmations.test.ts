/**
 * Confirmed restores through the API, on a simulated cluster whose leader is killed, paused or cut off. Clients write,
 * replace rows and hold the lock between a preview and its commit. Each acknowledged write must survive.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Client } from '../../src/client/client.ts';
import { confirmAmidWrites, outcomeOf, type Accident, type Stage } from '../support/archive/confirmations.ts';
import { UndoScene } from '../support/archive/undo.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { ClusterWorld } from './cluster-world.ts';
import { SHORT_TIMEOUTS } from './world.ts';

const ROUNDS = 12;
const OUTAGE_MS = 1500;
/** If the leader loses power, an undo waits 70 s for TCP keepalive. */
const ROUND_MS = 120_000;

async function simulate(seed: number): Promise<string[]> {
  const random = randomStreamFor(seed, 'confirmations');
  const storage = { snapshotThreshold: random.pick([8, 1000]), snapshotTrailing: 1000, logCacheBytes: 2 ** 20 };
  const world = new ClusterWorld(
    { seed, nodes: 3, ...storage, fileLatencyMs: () => 0.2, latencyMs: () => 0.2 + random.float() * 2 },
    () => {},
  );
  const [host, servers] = [world.clientHost, [...world.addresses]];
  const client = async (database: string): Promise<Client> => Client.create({ servers, database }, host);

  const play = async (setup: string, accident: string): Promise<Accident> => {
    const scene = await UndoScene.play({ host, servers, admin: world.cluster, client }, setup, accident);
    if (random.chance(0.2)) scene.laterLog = undefined;
    const preview: Accident['preview'] = async ({ revert, ...request }) => {
      if (revert) await scene.endEntry();
      const options = { allOrNothing: undefined, omitsDigests: false, ...request };
      const { differences: confirmed } = await (revert ? scene.previewRevert(options) : scene.preview(options));
      return () => scene[revert ? 'revert' : 'undo']({ ...options, confirmed }).then(() => 'committed', outcomeOf);
    };
    return { db: scene.db, preview, close: () => scene.close() };
  };

  const failOver = async (): Promise<void> => {
    const leader = world.leader() ?? world.members[0]!;
    const fault = random.pick(['kill', 'crash', 'pause', 'cut'] as const);
    if (fault === 'pause') leader.host.processor.pause(OUTAGE_MS);
    else if (fault === 'cut') for (const { machine } of world.members) world.network.block(leader.machine, machine);
    else leader.end(fault);
    await world.sleep(OUTAGE_MS);
    world.network.heal();
    if (!leader.isRunning) await leader.start();
    while (!(await world.isWhole())) await world.sleep(100);
    await world.sleep(OUTAGE_MS);
  };

  const run = async (): Promise<string[]> => {
    await world.found();
    const stage: Stage = {
      ...{ play, failOver, pause: ms => world.sleep(ms), neighbor: await client('neighbor') },
      ...{ lockTimeoutMs: SHORT_TIMEOUTS.busyTimeoutMs, durationMs: 200 },
    };
    const outcomes: string[] = [];
    while (outcomes.length < ROUNDS)
      outcomes.push(await world.answered(confirmAmidWrites(stage, random), 'a round', ROUND_MS));
    return outcomes;
  };
  return world.scheduler.run(Promise.race([run(), world.violation]));
}

test('a confirmed restore discards no write that its preview did not contain', async t => {
  const outcomes = new Set<string>();
  for (const seed of seeds(12))
    await t.test(`seed ${seed}`, async () => (await simulate(seed)).forEach(outcome => outcomes.add(outcome)));
  for (const name of USES_DEFAULT_SEEDS ? ['restore', 'revert', 'migration', 'alteration', 'search', 'deletion'] : [])
    for (const outcome of [`${name} committed`, `${name} refused`]) assert.ok(outcomes.has(outcome), outcome);
});
