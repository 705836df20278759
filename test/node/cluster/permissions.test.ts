/** Client permissions in a cluster with a secret: granted on the command line, enforced on every node, and revoked immediately. */

import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { administer, DqliteError, type Client } from '../../../src/client/index.ts';
import { Databases } from '../../../src/client/databases/databases.ts';
import { formatClientFile, createSecret, issueClientFile, parseSecretFile } from '../../../src/base/host/index.ts';
import { createClientHost, nodejsHost } from '../../../src/base/host/index.ts';
import type { Net } from '../../../src/base/host/types.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { Tenant, tenantCluster } from '../../support/cluster/tenants.ts';
import { CommandLine } from '../../support/cli/command-line.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const NO_RIGHT = { code: 'SQLITE', sqliteName: 'SQLITE_PERM' };

const ownFile = (secret: string, name: string): ReturnType<typeof issueClientFile> =>
  issueClientFile(parseSecretFile(secret, 'the test'), name);

test('the CLI issues a client key, grants and revokes permissions, and the key survives a secret rotation', async t => {
  const cluster = await TestCluster.start(t, 1, { secret: createSecret() });
  const folder = temporaryDirectory(t);
  const commandLine = new CommandLine(t);
  const secretFile = path.join(folder, 'cluster.secret');
  writeFileSync(secretFile, cluster.secret!);
  const save = async (name: string, ...args: string[]): Promise<string> => {
    const { stdout, stderr, code } = await commandLine.run(['secret', '--client', ...args], { cwd: folder });
    assert.equal(code, 0, stderr);
    writeFileSync(path.join(folder, name), stdout);
    return stderr;
  };
  const said = await save('reports.secret', '--name', 'reports', secretFile);
  const [, client] = /^reports is (key:[0-9a-f]{64})$/m.exec(said)!;
  await save('shared.secret', secretFile);
  writeFileSync(path.join(folder, 'http.token'), 'correct-horse-battery\n');
  const run = async (file: string, ...args: string[]): Promise<string> => {
    const [command = '', ...rest] = args;
    const connection = ['-s', cluster.servers.join(), '--secret-file', file];
    const { stdout, stderr } = await commandLine.run([command, ...connection, ...rest], { cwd: folder });
    return `${stdout}${stderr}`;
  };
  const sql = (file: string, text: string): Promise<string> => run(file, 'sql', 'app.db', text);

  assert.equal(await sql('shared.secret', 'CREATE TABLE t (a); INSERT INTO t VALUES (7); SELECT a FROM t'), '7\n');
  assert.match(
    await run('shared.secret', 'cluster', 'permissions'),
    /^Permissions are not enforced: all clients have full access\./,
  );
  assert.match(
    await run('reports.secret', 'cluster', 'permissions', 'on'),
    /you would no longer be able to administer the cluster/,
  );
  assert.match(
    await run('shared.secret', 'cluster', 'grant', 'reports.secret', 'read', 'app.db'),
    /reports\|app\.db\|read/,
  );
  assert.match(
    await run('shared.secret', 'cluster', 'grant', 'http.token', 'write'),
    /^token:[0-9a-f]{64}\|\|\(all\)\|write$/m,
  );
  assert.match(await run(secretFile, 'cluster', 'permissions'), /^Permissions are enforced only for reports, token:/m);
  assert.match(await run('reports.secret', 'status'), /^permissions +enforced for some clients/m);
  assert.match(await sql('reports.secret', 'DELETE FROM t'), /no right to write/);
  assert.match(await run(secretFile, 'cluster', 'permissions', 'on'), /^Permissions are enforced\./m);

  assert.equal(await sql('reports.secret', 'SELECT a FROM t'), '7\n');
  assert.match(
    await sql('reports.secret', 'INSERT INTO t VALUES (8)'),
    /no right to write to the database "app\.db".*\n.*cluster grant/,
  );
  assert.match(await sql('shared.secret', 'SELECT a FROM t'), /no right to read the database "app\.db"/);
  assert.equal(await run('reports.secret', 'cluster', 'databases'), 'app.db|8192\n');
  assert.equal(await run('shared.secret', 'cluster', 'databases'), '', 'it may read none');
  assert.match(await run(secretFile, 'cluster', 'databases'), /^app\.db\|8192\ndqlite-node-rights\|\d+\n$/);
  assert.match(
    await run('shared.secret', 'cluster', 'remove', '1'),
    /no right to administer the cluster\n.*cluster grant CLIENT admin$/m,
  );
  assert.match(await run('reports.secret', 'cluster', 'grant', 'reports.secret', 'admin'), /no right to administer/);
  assert.match(await run('reports.secret', 'status'), /^permissions +enforced$/m);
  const { warnings, news } = cluster.members[0]!;
  await until(
    () => warnings.some(line => /tried to change it shared 127\.0\.0\.1:\d+ sent REMOVE/.test(line)),
    'a warning',
  );
  assert.ok(
    news.some(line => /^a client changes the cluster rights .*grant.* shared 127/.test(line)),
    news.join('\n'),
  );

  // The first step of changing the secret: both are accepted.
  writeFileSync(secretFile, cluster.secret! + createSecret());
  cluster.members[0]!.node.renew({ secretFile });
  assert.match(
    await save('renewed.secret', '--name', 'reports', '--former', 'reports.secret', secretFile),
    new RegExp(client!),
  );
  for (const file of ['reports.secret', 'renewed.secret'])
    assert.equal(await sql(file, 'SELECT a FROM t'), '7\n', file);
  assert.match(
    await run(secretFile, 'cluster', 'grant', client!, 'write', 'app.db'),
    new RegExp(`^${client}\\|reports\\|app\\.db\\|write$`, 'm'),
    'it keeps its name',
  );
  assert.match(
    await run(secretFile, 'cluster', 'grant', 'reports', 'read', 'app'),
    /\|reports\|app\|read\n[^]*^database "app" does not exist yet/m,
  );
  const again = await run(secretFile, 'cluster', 'grant', 'reports', 'read', 'app.db');
  assert.match(again, /\|reports\|app\.db\|read$/m);
  assert.doesNotMatch(again, /does not exist yet/);
  await cluster.admin.grant({ client: `key:${'0'.repeat(64)}`, name: 'reports', right: 'read' });
  assert.match(
    await run(secretFile, 'cluster', 'revoke', 'reports'),
    new RegExp(
      `"reports" matches several clients: key:0+, ${client}\n  hint: pass the key of the intended client$`,
      'm',
    ),
  );
  await cluster.admin.revoke({ client: `key:${'0'.repeat(64)}` });
  const sameName = path.join(folder, 'reports');
  writeFileSync(sameName, 'another-token-for-http');
  assert.match(
    await run(secretFile, 'cluster', 'revoke', 'reports'),
    /matches several clients: token:\w+, key:\w+\n.*, or \.\/reports for the file$/m,
  );
  rmSync(sameName);
  assert.match(await run(secretFile, 'cluster', 'revoke', 'reports'), /^token:/);
  assert.match(await sql('renewed.secret', 'SELECT a FROM t'), /no right to read/);
  assert.match(await run(secretFile, 'cluster', 'revoke', 'reports.secret'), /does not have that permission/);
  assert.match(
    await run(secretFile, 'cluster', 'grant', secretFile, 'read'),
    /is the cluster secret, which always gives full access/,
  );
  assert.match(
    await run(secretFile, 'cluster', 'grant', 'nobody', 'read'),
    /"nobody" is neither a known client nor a file/,
  );
  assert.match(
    await run(secretFile, 'cluster', 'permissions', 'off'),
    /^Permissions are not enforced: all clients have full access\./m,
  );
  assert.equal(await sql('shared.secret', 'SELECT a FROM t'), '7\n');
});

test('permissions apply on every node and after a leader change, and a revocation cancels running work', async t => {
  const secret = createSecret();
  const cluster = await TestCluster.start(t, 3, { secret });
  const { admin, servers } = cluster;
  const owner = await cluster.client('app.db');
  await owner.exec('CREATE TABLE t (a)');
  const [ann, bob] = [ownFile(secret, 'ann'), ownFile(secret, 'bob')];
  await admin.grant({ client: ann.client, name: 'ann', right: 'write', database: 'app.db' });
  assert.deepEqual(await admin.enforcePermissions(true), {
    isOn: true,
    grants: [{ client: ann.client, name: 'ann', right: 'write', database: 'app.db' }],
  });
  const writer = await cluster.client('app.db', { secret: ann.text });
  await writer.exec('INSERT INTO t VALUES (1)');
  const editor = await writer.reserve();
  await editor.exec('PRAGMA dqlite_writable_schema = ON');
  await assert.rejects(editor.exec('UPDATE sqlite_schema SET sql = sql'), /no right to change the schema/);
  await editor.release();
  const none = { text: formatClientFile(parseSecretFile(secret, 'the test')) };
  for (const { text } of [bob, none]) await assert.rejects(cluster.client('app.db', { secret: text }), NO_RIGHT);

  await admin.transfer();
  await writer.exec('INSERT INTO t VALUES (2)');
  const own = await (await cluster.leader()).node.connect('app.db');
  assert.deepEqual(await numbers(own), [1, 2], 'the program with the node has all rights');
  await own.close();
  await assert.rejects(writer.exec('DROP TABLE t'), NO_RIGHT);
  const stranger = administer({ servers, secret: bob.text });
  await assert.rejects(stranger.transfer(), NO_RIGHT);
  await assert.rejects(stranger.permissions(), NO_RIGHT);
  for (const server of servers) {
    // A follower may not know the newest grants yet.
    await until(async () => (await outcome(stranger.dump('app.db', server))) === 'SQLITE_PERM', `${server} refuses`);
    await administer({ servers, secret: ann.text }).dump('app.db', server);
    await assert.rejects(stranger.weight(1n, server), NO_RIGHT);
  }

  const transaction = writer.transaction(async tx => {
    await tx.exec('INSERT INTO t VALUES (3)');
    await admin.revoke({ client: ann.client });
    // The lock is released immediately. Otherwise this write would fail after waiting for 5 s.
    await owner.exec('INSERT INTO t VALUES (4)');
    await tx.exec('INSERT INTO t VALUES (5)');
  });
  await assert.rejects(transaction, { ...NO_RIGHT, committed: false });
  await assert.rejects(writer.query('SELECT a FROM t'), NO_RIGHT);
  assert.deepEqual(await numbers(owner), [1, 2, 4]);
});

test("only owners can read the database that stores an application's replicated files", async t => {
  const secret = createSecret();
  const cluster = await TestCluster.start(t, 1, { secret });
  const database = 'dqlite-node-files-app';
  await (await cluster.client(database)).exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  const { client, text } = ownFile(secret, 'ann');
  await cluster.admin.grant({ client, right: 'write' });
  await cluster.admin.enforcePermissions(true);
  await assert.rejects(cluster.client(database, { secret: text }), NO_RIGHT);
  await assert.rejects(administer({ servers: cluster.servers, secret: text }).dump(database), NO_RIGHT);
  await cluster.admin.grant({ client, right: 'owner', database });
  assert.deepEqual(await numbers(await cluster.client(database, { secret: text })), [1]);
});

async function outcome(work: Promise<unknown>): Promise<string | undefined> {
  try {
    await work;
    return 'done';
  } catch (error) {
    if (error instanceof DqliteError) return error.sqliteName;
    throw error;
  }
}

const numbers = async (db: Client): Promise<number[]> =>
  (await db.query<{ a: number }>('SELECT a FROM t ORDER BY a')).map(({ a }) => a);

test('enforcing permissions requires encryption that distinguishes members from clients', async t => {
  const plain = await TestCluster.start(t, 1);
  await assert.rejects(
    plain.admin.enforcePermissions(true),
    /does not use encryption, so it accepts any connection as a member/,
  );
  await plain.admin.grant({ client: 'everybody', right: 'read' });
  await (await plain.client('x.db')).exec('CREATE TABLE t (a)');
});

test('a client that has only the write permission learns the outcome of a lost COMMIT', async t => {
  const cluster = await tenantCluster(t, { archive: undefined });
  const admin = await cluster.client('app');
  await admin.exec('CREATE TABLE t (v)');
  const { secret } = await new Tenant(cluster, 'next').grant('write', 'app');
  const host = createClientHost(nodejsHost(), { secret });
  let losesResponse = false;
  const connect: Net['connect'] = async (...target) => {
    const attach = await host.net.connect(...target);
    return handlers => {
      const connection = attach({
        received: bytes => {
          if (!losesResponse) return handlers.received(bytes);
          losesResponse = false;
          connection.destroy();
        },
        drained: () => handlers.drained(),
        ended: () => handlers.ended(),
        closed: error => handlers.closed(error),
      });
      return connection;
    };
  };
  const net: Net = Object.assign(Object.create(host.net) as Net, { connect, flush: () => host.net.flush() });
  await using tenants = new Databases({ servers: cluster.servers, create: false }, { ...host, net }, true);
  const result = await tenants.get('app').transaction(async tx => {
    await tx.exec('INSERT INTO t VALUES (1)');
    losesResponse = true;
    return 'the result';
  });
  assert.deepEqual([result, losesResponse], ['the result', false]);
  assert.deepEqual(await admin.query('SELECT v FROM t'), [{ v: 1 }]);
});
