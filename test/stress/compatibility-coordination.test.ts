/** Locks and idempotency keys while clients and nodes of version 0.3.0 run next to those of this version. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { connect, type Client } from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';
import { releaseFolder, releaseOf } from '../support/builds/earlier-versions.ts';
import { ask } from '../support/http/http.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const folder = releaseFolder(releaseOf('0.3.0'));
const load = (part: string): Promise<unknown> =>
  import(pathToFileURL(path.join(folder, 'dist/src', part, 'index.js')).href);
const { connect: connectEarlier } = (await load('client')) as { readonly connect: typeof connect };
const { Node: EarlierNode } = (await load('node')) as { readonly Node: typeof Node };

/** Starts a cluster of an earlier node, which leads, and one of this version. */
async function start(t: Scope): Promise<{ readonly nodes: Node[]; readonly clients: [Client, Client] }> {
  const nodes: Node[] = [];
  const clients: Client[] = [];
  const directory = temporaryDirectory(t);
  t.after(async () => {
    for (const open of [...clients, ...nodes]) await open.close();
  });
  for (const [i, kind] of [EarlierNode, Node].entries()) {
    const address = `127.0.0.1:${await freePort()}`;
    const identity = { id: BigInt(i + 1), new: i > 0, roles: false } as const;
    nodes.push(
      await kind.start({
        address,
        ...identity,
        directory: path.join(directory, `${i}`),
        http: { address: '127.0.0.1:0' },
      }),
    );
  }
  const options = { servers: nodes.map(({ address }) => address), database: 'app' };
  clients.push(await connectEarlier(options), await connect(options));
  await clients[1]!.cluster.add({ id: 2n, address: nodes[1]!.address, role: 'voter' });
  return { nodes, clients: clients as [Client, Client] };
}

test('locks are mutually exclusive between clients of different releases, which take over expired locks', async t => {
  const { clients } = await start(t);
  const leaseMs = 2000;
  let inside = 0;
  const work = async (signal: AbortSignal): Promise<void> => {
    assert.equal(++inside, 1);
    const endMs = performance.now() + 1.5 * leaseMs;
    await until(() => performance.now() > endMs, 'the lease would have ended');
    signal.throwIfAborted();
    inside--;
  };
  for (const [first, second] of [clients, clients.toReversed()]) {
    const held = first!.lock('job', work, { leaseMs });
    await until(() => inside === 1, 'the first owner');
    await Promise.all([held, second!.lock('job', work, { leaseMs })]);
  }
  await clients[0].exec("INSERT INTO dqlite_lock VALUES ('0', 'a1/200', 3), ('1', 'b2', 3)");
  for (const [i, db] of clients.entries()) assert.equal(await db.lock(`${i}`, async () => i, { leaseMs: 1000 }), i);
});

test('idempotency keys are replayed by clients and leaders of both the old and new version', async t => {
  const { nodes, clients } = await start(t);
  for (const [i, db] of clients.entries()) assert.equal(await db.once(`key ${i}`, async () => i), i);
  for (const [i, db] of clients.toReversed().entries()) assert.equal(await db.once(`key ${i}`, async () => -1), i);
  await clients[0].exec('CREATE TABLE t (a)');
  /** Sends the request to both nodes. */
  const send = async (key: string, value: number): Promise<unknown[]> => {
    const question = {
      body: `{"sql":"INSERT INTO t VALUES (${value}) RETURNING a"}`,
      headers: { 'idempotency-key': key },
    };
    const answers = await Promise.all(nodes.map(node => ask(node.httpAddress!, '/app/query', question)));
    return answers.map(({ status, text }) =>
      status === 200 ? (JSON.parse(text) as { rows: number[][] }).rows[0]![0] : status,
    );
  };
  assert.deepEqual(await send('earlier', 1), [1, 1]);
  await clients[1].cluster.transfer(2n);
  assert.deepEqual(await send('earlier', 9), [1, 1]);
  assert.deepEqual(await send('current', 2), [2, 2]);
  assert.deepEqual(await send('current', 9), [422, 422]);
  await clients[1].cluster.transfer(1n);
  assert.deepEqual(await send('current', 2), [2, 2]);
  assert.deepEqual(await clients[1].query('SELECT a FROM t'), [{ a: 1 }, { a: 2 }]);
});
