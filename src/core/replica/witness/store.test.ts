import assert from 'node:assert/strict';
import { test } from 'node:test';
import { randomStreamFor, Scheduler, simulatedHost, SimulatedObjectStore } from '../../../base/simulation/index.ts';
import { AtomicityTest } from './atomicity-test.ts';
import { WitnessStore } from './store.ts';

test('an old configuration is never armed without its decision while it is being pruned', async () => {
  const scheduler = new Scheduler();
  const { clock, random } = simulatedHost({ seed: 1, scheduler });
  const bucket = new SimulatedObjectStore(randomStreamFor(1, 'objects'));
  const objects = bucket.openAs('test', clock);
  const removals: string[][] = [];
  const remove = (names: readonly string[]): Promise<void> => {
    removals.push(names.map(name => name.slice(name.lastIndexOf('.') + 1)));
    return objects.remove(names);
  };
  const store = new WitnessStore('/witness', 'cluster', async () => ({ ...objects, remove }), clock);
  const storeId = await scheduler.run(store.ensureId(random));
  for (let index = 1; index <= 10; index++) {
    const binding = { index, version: 1, storeId, voters: '1,2', location: store.location };
    await scheduler.run(store.arm(binding));
    await scheduler.run(store.decide(binding, 1n, index));
  }
  await scheduler.run(store.prune(1));
  // One request removes its objects in any order, so the two kinds need separate requests.
  assert.deepEqual(removals, [
    ['armed', 'armed'],
    ['decision', 'decision'],
  ]);
});

for (const isReadable of [true, false]) {
  const outcome = isReadable ? 'stays unfinished' : 'fails if it cannot read the store id';
  test(`the atomicity test of a store that is emptied between two creates ${outcome}`, async () => {
    const scheduler = new Scheduler();
    const { clock, random } = simulatedHost({ seed: 1, scheduler });
    const bucket = new SimulatedObjectStore(randomStreamFor(1, 'objects'));
    const objects = { ...bucket.openAs('test', clock) };
    const store = new WitnessStore('/witness', 'cluster', async () => objects, clock);
    await scheduler.run(store.ensureId(random));
    const { create } = objects;
    let previous = Promise.resolve(true);
    objects.create = (name, bytes) =>
      (previous = previous.then(() => create(name, bytes)).finally(() => bucket.stored.clear()));
    if (!isReadable) objects.read = () => Promise.reject(new Error('the request was lost'));
    const atomicity = new AtomicityTest(store.location, () => store.raceCreates(random));
    await scheduler.run(atomicity.run());
    assert.equal(atomicity.failure === undefined, isReadable);
    assert.equal(atomicity.isFinished, !isReadable);
  });
}

for (const hasId of [false, true]) {
  const directory = hasId ? 'a directory with another store id' : 'an empty directory';
  test(`the atomicity test ignores a round in which the share is mounted over ${directory}`, async () => {
    const scheduler = new Scheduler();
    const { clock, random } = simulatedHost({ seed: 1, scheduler });
    const share = new SimulatedObjectStore(randomStreamFor(1, 'share')).openAs('test', clock);
    const mountPoint = new SimulatedObjectStore(randomStreamFor(1, 'mount point')).openAs('test', clock);
    const objects = { ...share };
    const store = new WitnessStore('/witness', 'cluster', async () => objects, clock);
    await scheduler.run(store.ensureId(random));
    Object.assign(objects, mountPoint);
    if (hasId) await scheduler.run(store.ensureId(random));
    objects.create = (name, bytes) => {
      Object.assign(objects, share);
      return mountPoint.create(name, bytes);
    };
    const atomicity = new AtomicityTest(store.location, () => store.raceCreates(random));
    await scheduler.run(atomicity.run());
    assert.deepEqual([atomicity.isFinished, atomicity.failure], [false, undefined]);
    Object.assign(objects, share);
    await scheduler.run(atomicity.run());
    assert.deepEqual([atomicity.isFinished, atomicity.failure], [true, undefined]);
  });
}

test('the atomicity test does not pass on the mount point of an unmounted share', async () => {
  const scheduler = new Scheduler();
  const { clock, random } = simulatedHost({ seed: 1, scheduler });
  const mountPoint = new SimulatedObjectStore(randomStreamFor(1, 'mount point')).openAs('test', clock);
  const store = new WitnessStore('/witness', 'cluster', async () => mountPoint, clock);
  const atomicity = new AtomicityTest(store.location, () => store.raceCreates(random));
  await scheduler.run(atomicity.run());
  assert.equal(atomicity.isFinished, false);
  store.id = () => Promise.reject(new Error('unreadable'));
  await scheduler.run(atomicity.run());
  assert.equal(atomicity.isFinished, false);
});
