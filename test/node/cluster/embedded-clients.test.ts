/** `node.connect`: applications that use the database through their embedded node, whichever node is the leader. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { DqliteError, type Client } from '../../../src/client/index.ts';
import { createSecret, type ByteStream } from '../../../src/base/host/index.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { freePort } from '../../support/ports.ts';
import { SteadyWriter } from '../../support/cluster/steady-writer.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const DEADLINE_MS = 60_000;

/**
 * Three applications started together with the same server list. Each has a node and a client. The nodes use the default
 * timeouts, because shorter ones cause unplanned elections on a busy machine, which clients notice.
 */
class Programs {
  readonly folder: string;
  readonly addresses: readonly string[];
  readonly nodes: Node[] = [];
  readonly clients: Client[] = [];
  readonly #options: Partial<NodeOptions>;

  private constructor(scope: Scope, ports: readonly number[], options: Partial<NodeOptions>) {
    this.folder = temporaryDirectory(scope);
    this.addresses = ports.map(port => `127.0.0.1:${port}`);
    this.#options = options;
    scope.after(async () => {
      for (const node of this.nodes) await node.close();
    });
  }

  static async start(scope: Scope, options: Partial<NodeOptions>): Promise<Programs> {
    const programs = new Programs(scope, [await freePort(), await freePort(), await freePort()], options);
    for (const position of [0, 1, 2]) await programs.restart(position);
    return programs;
  }

  async restart(position: number): Promise<void> {
    const node = await Node.start({
      address: this.addresses[position]!,
      directory: path.join(this.folder, String(position)),
      join: this.addresses,
      ...this.#options,
    });
    this.nodes[position] = node;
    // A stopping node allows its clients 5 s, in which a busy machine cannot open many encrypted connections.
    this.clients[position] = await node.connect('app.db', { acquireTimeoutMs: DEADLINE_MS, maxConnections: 4 });
  }

  voters(): Promise<void> {
    return until(() => this.nodes.every(({ role }) => role === 'voter'), 'three voters', DEADLINE_MS);
  }
}

/** Runs a statement that waits only until all servers have responded once, however long that takes on a busy machine. */
async function hastily(node: Node, sql: string): Promise<void> {
  for (let acquireTimeoutMs = 1000; ; acquireTimeoutMs *= 2) {
    await using db = await node.connect('app.db', { acquireTimeoutMs });
    try {
      await db.exec(sql);
      return;
    } catch (error) {
      const isTooHasty = error instanceof DqliteError && error.code === 'TIMEOUT';
      if (!isTooHasty || acquireTimeoutMs > DEADLINE_MS) throw error;
    }
  }
}

const PLACES = { 'worker threads': true, 'the main thread': false };

for (const [place, thread] of Object.entries(PLACES)) {
  test(`clients of nodes in ${place} wait for the cluster and see no error when all nodes restart`, async t => {
    const secretFile = path.join(temporaryDirectory(t), 'cluster.secret');
    writeFileSync(secretFile, createSecret());
    const programs = await Programs.start(t, { secretFile, thread });
    const { clients, nodes, addresses } = programs;

    await assert.rejects(hastily(nodes[1]!, 'CREATE TABLE t (a)'), (error: unknown) => {
      assert.ok(error instanceof DqliteError);
      assert.deepEqual([error.code, error.committed], ['NO_LEADER', false], error.message);
      for (const address of addresses)
        assert.match(error.message, new RegExp(`${address} does not belong to a cluster yet`));
      assert.match(error.hint!, /a new cluster must be bootstrapped/);
      return true;
    });

    const waiting = clients.map(db => db.exec('CREATE TABLE IF NOT EXISTS t (a)'));
    assert.equal((await Promise.all(clients.map(db => db.cluster.bootstrap()))).filter(Boolean).length, 1);
    await Promise.all(waiting);
    await programs.voters();

    // New connections need the new secret, and restarted nodes accept no other.
    writeFileSync(secretFile, createSecret());
    for (const node of nodes) node.renew({ secretFile });
    for (const position of [0, 1, 2]) {
      const steady = await SteadyWriter.start(await nodes[(position + 1) % 3]!.connect(`steady${position}.db`));
      // These calls are in flight when their local node begins to stop.
      const own = Array.from({ length: 20 }, (_, i) => clients[position]!.exec('INSERT INTO t VALUES (?)', [i]));
      await Promise.all([nodes[position]!.close(), ...own]);
      await assert.rejects(clients[position]!.exec('DELETE FROM t'), /the client was closed/);
      await assert.rejects(nodes[position]!.connect('app.db'), /the node was closed/);
      await steady.more(10);
      await programs.restart(position);
      await programs.voters();
      await steady.more(10);
      await steady.stop();
      assert.deepEqual(steady.errors, []);
    }
    for (const db of clients) assert.deepEqual(await db.sql`SELECT count(*) AS n FROM t`, [{ n: 60 }]);
  });
}

test("an in-process client reaches its node even if nothing listens at the node's address", async t => {
  const dial = (): Promise<ByteStream> => Promise.reject(new Error('no server listens yet'));
  const node = await Node.start({ address: '127.0.0.1:1', directory: temporaryDirectory(t), dial });
  t.after(() => node.close());
  await using db = await node.connect('app.db');
  assert.deepEqual(await db.sql`SELECT 1 AS one`, [{ one: 1 }]);
  // More than the streams between client and node can buffer.
  const big = new Uint8Array(3_000_000).fill(7);
  await db.exec('CREATE TABLE t (bytes)');
  await db.exec('INSERT INTO t VALUES (?)', [big]);
  assert.deepEqual(await db.sql`SELECT bytes FROM t`, [{ bytes: big }]);
});

test('node.connect rejects options that the node sets itself', async t => {
  const node = await Node.start({ address: '127.0.0.1:1', bind: '127.0.0.1:0', directory: temporaryDirectory(t) });
  t.after(() => node.close());
  const refused = (pattern: RegExp) => (error: unknown) =>
    error instanceof DqliteError && error.code === 'USAGE' && pattern.test(error.message);
  await assert.rejects(
    node.connect('app.db', { servers: ['127.0.0.1:2'] } as object),
    refused(/does not accept the option "servers"/),
  );
  await assert.rejects(node.connect('app.db', { colour: 'red' } as object), refused(/unknown option "colour"/));
  await assert.rejects(node.connect(''), refused(/must be a database name/));
  await (await node.connect('app.db')).close();
});
