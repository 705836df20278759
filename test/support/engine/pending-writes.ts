/** Writes that have begun on each write path, for tests that fence or freeze them. */

import assert from 'node:assert/strict';
import { advanceEpoch, type SqlError } from '../../../src/core/engine/index.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { uploadOption } from '../../../src/protocol/wire/index.ts';
import { requests } from '../client/connection.ts';
import { until } from '../wait.ts';
import type { EngineClient, EngineWorld, Outcome } from './engine-world.ts';

export const INSERT = "INSERT INTO t VALUES ('old')";

/** Like `world.until`, with a deadline. */
export function settled(world: EngineWorld, isSo: () => boolean): Promise<void> {
  return until(() => (world.clock.pass(1), world.settle(), isSo()), 'the responses', 5000);
}

/** Begins an epoch. The returned list gets the outcome. */
export function advance(world: EngineWorld, epoch: number, application = 'app'): (SqlError | undefined)[] {
  const outcome: (SqlError | undefined)[] = [];
  advanceEpoch(world.engine, application, { epoch, address: 'a:1', supervisor: 's' }, error => outcome.push(error));
  return outcome;
}

export async function advanced(world: EngineWorld, epoch: number, application?: string): Promise<void> {
  const outcome = advance(world, epoch, application);
  await settled(world, () => outcome.length > 0);
  assert.deepEqual(outcome, [undefined]);
}

export async function run(world: EngineWorld, client: EngineClient, sql: string): Promise<Outcome> {
  client.exec(sql);
  await settled(world, () => client.answers.length > 0);
  return client.take();
}

export function clientOf(world: EngineWorld, epoch: string): EngineClient {
  const client = world.client();
  client.send({ kind: 'epoch', epoch });
  assert.equal(client.take().kind, 'other');
  return client;
}

export function open(
  world: EngineWorld,
  epoch: string,
  database = 'x',
): { client: EngineClient; code: number | undefined } {
  const client = clientOf(world, epoch);
  client.send(requests.open(database));
  return { client, code: codeOf(client.take()) };
}

export const codeOf = (outcome: Outcome): number | undefined => (outcome.kind === 'failure' ? outcome.code : undefined);

/** Epoch 1 is current, `x` has an empty table, and `model` has the same table with a row. */
export async function prepared(creating: Promise<EngineWorld>): Promise<EngineWorld> {
  const world = await creating;
  await run(world, world.connect('x'), 'CREATE TABLE t (v)');
  await run(world, world.connect('model'), `CREATE TABLE t (v); ${INSERT}`);
  await advanced(world, 1);
  return world;
}

function modelPage(world: EngineWorld, page: number): Buffer {
  const { store } = world.database('model');
  return Buffer.from(store.page(page, store.committed, new Uint8Array(4096)));
}

const commit = (client: EngineClient) => (): void => client.exec('COMMIT');

/** Each begins a write of one row in epoch 1, and returns a function that completes it. */
export const PATHS: Readonly<Record<string, (world: EngineWorld) => Promise<() => void>>> = {
  'an idle connection': async world => {
    const { client } = open(world, 'app:1');
    return () => client.exec(INSERT);
  },
  'a transaction': async world => {
    const { client } = open(world, 'app:1');
    await run(world, client, `BEGIN IMMEDIATE; ${INSERT}`);
    return commit(client);
  },
  'a write that waits for the lock': async world => {
    const owner = world.connect('x');
    await run(world, owner, 'BEGIN IMMEDIATE');
    open(world, 'app:1').client.exec(INSERT);
    return commit(owner);
  },
  'an optimistic transaction that waits for its replay': async world => {
    const [{ client }, owner] = [open(world, 'app:1'), world.connect('x')];
    for (const sql of ['BEGIN CONCURRENT', INSERT]) assert.equal((await run(world, client, sql)).kind, 'result');
    await run(world, owner, 'BEGIN IMMEDIATE; CREATE TABLE u (v)');
    client.exec('COMMIT');
    return () => owner.exec('ROLLBACK');
  },
  'shipped pages': async world => {
    const { client } = open(world, 'app:1');
    await run(world, client, 'BEGIN IMMEDIATE');
    const pages = Buffer.concat([Uint8Array.of(2, 0, 0, 0, 0, 0, 0, 0), modelPage(world, 2)]);
    const counters = { lastInsertId: 1n, changes: 1, totalChanges: 1 };
    client.send({ kind: 'changes', database: 0, size: 2, ...counters, base: world.log.length, pages });
    assert.equal(client.take().kind, 'other');
    return commit(client);
  },
  'an import that waits for the lock': async world => {
    const owner = world.connect('x');
    await run(world, owner, 'BEGIN IMMEDIATE');
    const content = Buffer.concat([modelPage(world, 1), modelPage(world, 2)]);
    const options = uploadOption.last | uploadOption.replace;
    clientOf(world, 'app:1').send({ kind: 'upload', name: encodeUtf8('x'), options, base: undefined, content });
    return commit(owner);
  },
};
