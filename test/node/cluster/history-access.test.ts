/** Who can read the history of a deleted database whose name is in use again. */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { test } from 'node:test';
import { createClientHost, nodejsHost } from '../../../src/base/host/index.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { SnapshotManager } from '../../../src/core/replica/snapshots.ts';
import { EXTENSION_ID, feature } from '../../../src/protocol/wire/index.ts';
import { openPast } from '../../../src/recovery/point-in-time/index.ts';
import { UndoScene } from '../../support/archive/undo.ts';
import { requests } from '../../support/client/connection.ts';
import type { TestCluster } from '../../support/cluster/cluster.ts';
import { DELETE_DATABASE, Tenant, tenantCluster } from '../../support/cluster/tenants.ts';
import { fullTest } from '../../support/gate.ts';
import { until } from '../../support/wait.ts';

const CLOSED = /no right to read this part of the history/;
const tagOf = (marker: string): { writer: bigint; sequence: number } => ({
  writer: BigInt(marker.length),
  sequence: 1,
});
const OPEN = [requests.client(EXTENSION_ID, feature.extensions), requests.open('shop')];
const ALL_ROUTES = ['read', 'compare', 'changes', 'history', 'rows', 'revert', 'feed', 'log', 'receipt'];

/** One database named `shop`. `entry` inserted its row, and `position` precedes that entry. */
interface Life {
  readonly marker: string;
  readonly entry: number;
  readonly position: string;
}

/** Deletes `shop`, and creates it again in the same request. */
async function newLife(cluster: TestCluster, writer: Tenant, marker: string): Promise<Life> {
  await writer.wire([...OPEN, requests.execSql(`${DELETE_DATABASE}; CREATE TABLE ${marker} (a)`)]);
  const feed = (await cluster.client('shop')).changes();
  const { position } = (await feed.next()).value!;
  await feed.return();
  const tag = { kind: 'tag', ...tagOf(marker), scope: undefined } as const;
  await writer.wire([...OPEN, tag, requests.querySql(`INSERT INTO ${marker} VALUES ('${marker}') RETURNING a`)]);
  return { marker, position, entry: writer.member.node.metrics().commitIndex };
}

/** Returns the routes by which a client learns something about a life. */
async function routesTo(
  cluster: TestCluster,
  tenant: Tenant,
  { marker, entry, position }: Life,
  routes = ALL_ROUTES,
): Promise<string[]> {
  const past = (body: object): Promise<string> => tenant.http('/shop/past', body);
  const probes: Record<string, () => Promise<string>> = {
    read: () => past({ at: entry, sql: 'SELECT name FROM sqlite_schema' }),
    compare: () => past({ at: entry, do: 'compare', tables: ['unknown'] }),
    changes: async () => (await past({ do: 'changes' })).replace(`"entry":${entry},`, marker),
    history: () => past({ do: 'history' }),
    rows: () => past({ do: 'rows', entry }),
    revert: () => past({ do: 'compare', entry }),
    async feed() {
      const feed = (await cluster.client('shop', { secret: tenant.secret })).changes({ after: position });
      for await (const event of feed) if (event.reset || event.changes.length > 0) return JSON.stringify(event);
      return '';
    },
    async log() {
      const { cluster: id = '', term = 0 } = await tenant.member.node.status();
      return tenant.wire([{ kind: 'log', cluster: id, index: entry - 1, term, name: encodeUtf8('shop') }]);
    },
    receipt: () => tenant.wire([...OPEN, { kind: 'outcome', ...tagOf(marker), since: 0 }]),
  };
  const responses = await Promise.all(routes.map(route => probes[route]!()));
  return routes.filter((_, i) => responses[i]!.includes(marker));
}

test('a grant reaches the history of a database, but not of one that was deleted before the grant', async t => {
  // A node discards its log up to a deletion within seconds, which would close the `log` route for everyone.
  t.mock.method(SnapshotManager.prototype, 'incompatibleEntryApplied', () => {});
  const cluster = await tenantCluster(t);
  const former = await new Tenant(cluster, 'former').grant('owner');
  const raised = await new Tenant(cluster, 'raised').grant('read');
  const old = await newLife(cluster, former, 'old_life');
  const current = await newLife(cluster, former, 'current_life');
  const next = await new Tenant(cluster, 'next').grant('owner', 'shop');
  const everywhere = await new Tenant(cluster, 'everywhere').grant('owner');
  const admin = await new Tenant(cluster, 'admin').grant('admin');
  for (const tenant of [former, raised]) await tenant.grant('owner', 'shop');
  assert.doesNotMatch(await next.http('/statements'), /old_life/);

  assert.deepEqual(await routesTo(cluster, next, current), ALL_ROUTES);
  for (const tenant of [next, everywhere]) assert.deepEqual(await routesTo(cluster, tenant, old), []);
  for (const tenant of [former, admin]) assert.deepEqual(await routesTo(cluster, tenant, old), ALL_ROUTES);
  assert.deepEqual(await routesTo(cluster, raised, old), ['read', 'compare', 'changes', 'feed', 'receipt']);
  assert.match(await next.http('/shop/past', { do: 'undo', at: old.entry }), CLOSED);
  assert.match(await next.http('/shop/past', { do: 'undo', entry: old.entry }), CLOSED);
  await raised.revoke();
  assert.deepEqual(await routesTo(cluster, await raised.grant('owner', 'shop'), old), []);

  // The node remembers only this deletion, so it must find the earlier one in the archive.
  await next.wire([...OPEN, requests.execSql(DELETE_DATABASE)]);
  assert.deepEqual(await routesTo(cluster, everywhere, old), []);
  assert.deepEqual(await routesTo(cluster, everywhere, current, ['feed', 'history']), ['feed', 'history']);
  const undo = { do: 'undo', at: current.entry };
  await until(async () => (await next.http('/shop/past', { do: 'changes' })).startsWith('403'), 'the grant has ended');
  assert.match(await next.http('/shop/past', undo), /^403 /);
  assert.match(await everywhere.http('/shop/past', undo), /"notes":\[\]/);
  assert.match(await next.http('/shop/read', { sql: 'SELECT a FROM current_life' }), /^200 [^]*current_life/);
  assert.deepEqual(await routesTo(cluster, next, old, ['read', 'history']), []);
});

test('an undo restores no grant that was revoked, or that belongs to another database of the name', async t => {
  const cluster = await tenantCluster(t);
  const admin = await new Tenant(cluster, 'admin').grant('admin');
  const undo = ({ entry }: Life): Promise<string> => admin.http('/shop/past', { do: 'undo', at: entry });
  const granted = async (): Promise<number> =>
    (await cluster.admin.permissions()).grants.filter(({ database }) => database === 'shop').length;
  const deleteShop = (): Promise<string> => admin.wire([...OPEN, requests.execSql(DELETE_DATABASE)]);
  const old = await newLife(cluster, admin, 'old_life');
  const former = await new Tenant(cluster, 'former').grant('owner', 'shop');
  await deleteShop();
  await until(async () => (await granted()) === 0, 'the grants have ended');
  await former.revoke();
  assert.match(await undo(old), /"notes":\[\]/);
  assert.equal(await granted(), 0);

  const current = await newLife(cluster, admin, 'current_life');
  await new Tenant(cluster, 'next').grant('owner', 'shop');
  await deleteShop();
  assert.match(await undo(old), /may belong to a later database/);
  assert.match(await undo(current), /"notes":\[\]/);
  assert.equal(await granted(), 0, 'the name was in use');
});

test('an undo across a deletion needs force if the name was granted to another client', async t => {
  const cluster = await tenantCluster(t);
  const admin = await new Tenant(cluster, 'admin').grant('admin');
  const past = (body: object): Promise<string> => admin.http('/shop/past', body);
  const run = (sql: string): Promise<string> => admin.wire([...OPEN, requests.execSql(sql)]);
  const rows = async (): Promise<unknown[]> => (await cluster.client('shop')).query('SELECT a FROM item');
  await newLife(cluster, admin, 'item');
  const former = await new Tenant(cluster, 'former').grant('owner', 'shop');
  await run('DELETE FROM item');
  const entry = admin.member.node.metrics().commitIndex;
  const at = entry - 1;
  const raised = await new Tenant(cluster, 'raised').grant('read', 'shop');
  assert.match(await past({ do: 'undo', at }), /"notes":\[\]/, 'a newer grant does not matter without a deletion');
  await raised.revoke();

  await run(`${DELETE_DATABASE}; CREATE TABLE item (a)`);
  await former.grant('owner', 'shop');
  assert.match(await past({ do: 'undo', at }), /"notes":\[\]/, 'the former tenant may have its data back');

  await run(`${DELETE_DATABASE}; CREATE TABLE item (a)`);
  await new Tenant(cluster, 'next').grant('owner', 'shop');
  const message = /shop was deleted after the restore point, and its name has since been granted to /;
  for (const request of [{ at }, { at, tables: ['item'], missing: true }, { entry }]) {
    const preview = await past({ do: 'compare', ...request });
    assert.match(preview, new RegExp(`"refusal":{"message":"${message.source}.*"helpfulOptions":\\["force"\\]`));
    assert.match(await past({ do: 'undo', ...request }), new RegExp(`"error".*${message.source}.*dqlite-node fork`));
    assert.deepEqual(await rows(), []);
  }
  assert.match(await past({ do: 'undo', at, force: true }), /the undo was forced even though shop was deleted/);
  assert.deepEqual(await rows(), [{ a: 'item' }]);
});

test('an undo needs force if only the grants or only the deletion can be checked', async t => {
  t.mock.method(SnapshotManager.prototype, 'incompatibleEntryApplied', () => {});
  const cluster = await tenantCluster(t);
  const play = async (secret: string | undefined, accident: string): Promise<UndoScene> => {
    const host = createClientHost(nodejsHost(), { secret });
    const client = (database: string) => cluster.client(database);
    return UndoScene.play(
      { host, servers: cluster.servers, admin: cluster.admin, client },
      'CREATE TABLE t (a)',
      accident,
    );
  };
  const owner = await new Tenant(cluster, 'everywhere').grant('owner');
  assert.deepEqual(await (await play(owner.secret, 'DROP TABLE t')).undo(), []);
  await assert.rejects(
    (await play(owner.secret, DELETE_DATABASE)).undo(),
    /was deleted.*only an administrator can check/,
  );

  const scene = await play(cluster.secret, 'DROP TABLE t');
  await new Tenant(cluster, 'next').grant('owner', scene.target.database);
  scene.laterLog = undefined;
  await assert.rejects(scene.undo(), /may have been deleted after the restore point/);
});

test('an erasure closes the history even to an older grant, but not to administrators', async t => {
  const cluster = await tenantCluster(t);
  const everywhere = await new Tenant(cluster, 'everywhere').grant('owner');
  const admin = await new Tenant(cluster, 'admin').grant('admin');
  const old = await newLife(cluster, everywhere, 'old_life');
  await cluster.admin.erase('shop');
  const current = await newLife(cluster, everywhere, 'current_life');
  const routes = ['changes', 'history', 'rows', 'feed'];
  assert.deepEqual(await routesTo(cluster, everywhere, old), []);
  assert.deepEqual(await routesTo(cluster, everywhere, current, routes), routes);
  assert.deepEqual(await routesTo(cluster, admin, old, routes), routes);
});

test('a restored cluster finds the deletion in the archive of its origin', async t => {
  const cluster = await tenantCluster(t);
  const former = await new Tenant(cluster, 'former').grant('owner');
  const old = await newLife(cluster, former, 'old_life');
  const current = await newLife(cluster, former, 'current_life');
  const { member } = former;
  const past = await openPast({ servers: cluster.servers, secret: cluster.secret, at: current.entry });
  await member.stop();
  rmSync(member.directory, { recursive: true });
  await past.saveDirectory(member.directory, member.address).finally(() => past.close());
  await member.start();
  const next = await new Tenant(cluster, 'next').grant('owner', 'shop');
  const routes = ['read', 'history', 'rows'];
  assert.deepEqual(await routesTo(cluster, next, old, routes), []);
  assert.deepEqual(await routesTo(cluster, former, old, routes), routes);
  assert.deepEqual(await routesTo(cluster, next, current, ['history', 'rows']), ['history', 'rows']);
});

fullTest('concurrent requests for different restore points all succeed', async t => {
  const cluster = await tenantCluster(t);
  const tenant = await new Tenant(cluster, 'former').grant('owner');
  const { entry } = await newLife(cluster, tenant, 'item');
  const [undone, read] = await Promise.all([
    tenant.http('/shop/past', { at: entry - 1, do: 'undo', tables: ['item'] }),
    tenant.http('/shop/past', { at: entry, sql: 'SELECT a FROM item' }),
  ]);
  assert.match(undone, /"result"/);
  assert.match(read, /"rows":\[\["item"\]\]/);
});

test('a limited client gets no history from a spare, and no transaction of another client, while permissions are off', async t => {
  const cluster = await tenantCluster(t);
  await cluster.admin.enforcePermissions(false);
  await (await cluster.client('shop')).exec('CREATE TABLE t (a)');
  const [limited, other] = [await new Tenant(cluster, 'former').grant('read', 'own'), new Tenant(cluster, 'next')];
  const pipeline = (sql: string, baton?: string): object => ({ baton, requests: [{ type: 'execute', stmt: { sql } }] });
  const [, baton] = /"baton":"([^"]+)"/.exec(await other.http('/shop/v2/pipeline', pipeline('BEGIN')))!;
  assert.match(await limited.http('/shop/v2/pipeline', pipeline('SELECT a FROM t', baton)), /^403 [^]*another client/);
  limited.member = await cluster.join('spare');
  assert.match(await limited.http('/shop/past', { do: 'changes' }), /^503 [^]*a spare cannot check permissions/);
});
