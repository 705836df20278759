/** A node with certificates but no member CA cannot tell clients from members. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import https from 'node:https';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { administer, connect, type CertificateFiles } from '../../../src/client/index.ts';
import { Node } from '../../../src/node/index.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask } from '../../support/http/http.ts';
import { ROOT } from '../../support/paths.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const pem = (name: string): string => readFileSync(path.join(ROOT, `test/fixtures/certificates/${name}.pem`), 'utf8');
const certified = (name: string): CertificateFiles => ({ cert: pem(name), key: pem(name), ca: pem('root') });
const WITHOUT_MEMBER_CA = certified('node');
const WITH_MEMBER_CA = { ...WITHOUT_MEMBER_CA, memberCa: pem('members') };
const REJECTED = { sqliteName: 'SQLITE_PERM', message: /cannot tell clients from members.*--tls-member-ca/ };
const DEADLINE_MS = 30_000;
const TOKEN = 'a-token-of-this-test';

test('with permissions on, a node without a member CA serves no client until it gets one', async t => {
  const cluster = await TestCluster.start(t, 1, { tls: WITH_MEMBER_CA });
  const { servers } = cluster;
  const member = cluster.members[0]!;
  const admin = administer({ servers, tls: WITH_MEMBER_CA });
  await (await cluster.client('app', { tls: WITH_MEMBER_CA })).exec('CREATE TABLE t (a)');
  await admin.grant({ client: 'everybody', right: 'read', database: 'app' });
  await admin.enforcePermissions(true);
  await member.stop();
  await member.start({ tls: WITHOUT_MEMBER_CA });

  for (const tls of [certified('client'), WITH_MEMBER_CA]) {
    const client = administer({ servers, tls });
    await assert.rejects(connect({ servers, tls, database: 'app' }), REJECTED);
    await assert.rejects(client.dump('app', member.address), REJECTED);
    await assert.rejects(client.enforcePermissions(false), REJECTED);
    assert.deepEqual(await client.databases(), []);
  }
  await until(() => member.warnings.some(line => /rejects clients.*member-ca/.test(line)), 'an error', DEADLINE_MS);

  member.node.renew({ tls: WITH_MEMBER_CA });
  const reader = await cluster.client('app', { tls: certified('client') });
  assert.deepEqual(await reader.query('SELECT a FROM t'), []);
  await assert.rejects(reader.exec('DELETE FROM t'), /no right to write/);
  await admin.enforcePermissions(false);
  member.node.renew({ tls: WITHOUT_MEMBER_CA });
  await (await cluster.client('app', { tls: certified('client') })).exec('DELETE FROM t');
});

test('a grant that would limit a certificate is refused while a responding member has no member CA', async t => {
  const cluster = await TestCluster.start(t, 1, { tls: WITH_MEMBER_CA });
  const second = await cluster.prepare();
  await second.start({ tls: WITHOUT_MEMBER_CA });
  const admin = administer({ servers: cluster.servers, tls: WITH_MEMBER_CA });
  await admin.add({ id: second.id, address: second.address, role: 'standby' });
  const client = `key:${'a'.repeat(64)}`;
  await assert.rejects(admin.grant({ client, right: 'read', database: 'app' }), {
    message: new RegExp(`would not protect the databases: ${second.address} accepts any trusted certificate`),
  });
  assert.deepEqual((await admin.permissions()).grants, []);
  await admin.grant({ client: `token:${'a'.repeat(64)}`, right: 'read', database: 'app' });
  await admin.grant({ client: `key:${'b'.repeat(64)}`, right: 'admin' });

  await second.stop();
  await admin.grant({ client, right: 'read', database: 'app' });
});

test('such a node rejects forwarded HTTP requests, hands over leadership, and keeps replicating', async t => {
  const http = { address: '127.0.0.1:0', tokens: [TOKEN] };
  const cluster = await TestCluster.start(t, 1, { tls: WITH_MEMBER_CA, http });
  const [first, second] = [cluster.members[0]!, await cluster.prepare()];
  await second.start();
  const admin = administer({ servers: cluster.servers, tls: WITH_MEMBER_CA, acquireTimeoutMs: DEADLINE_MS });
  await admin.add({ id: second.id, address: second.address, role: 'standby' });
  await admin.grant({ client: `token:${createHash('sha256').update(TOKEN).digest('hex')}`, right: 'owner' });
  await admin.enforcePermissions(true);
  first.node.renew({ tls: WITHOUT_MEMBER_CA });

  const execute = async (sql: string): Promise<string> => {
    const question = { body: JSON.stringify({ sql }), headers: { authorization: `Bearer ${TOKEN}` } };
    const { status, text } = await ask(second.node.httpAddress!, '/app/execute', question);
    return `${status} ${text}`;
  };
  await until(async () => /^403 .*member-ca/.test(await execute('CREATE TABLE t (a)')), 'a rejection', DEADLINE_MS);

  first.node.renew({ tls: WITH_MEMBER_CA });
  await admin.assign(second.id, 'voter');
  first.node.renew({ tls: WITHOUT_MEMBER_CA });
  await until(() => second.node.isLeader, 'the other voter leads', DEADLINE_MS);
  await first.stop();
  await first.start({ tls: WITHOUT_MEMBER_CA });
  // Two voters need each other for every commit.
  const isCreated = async (): Promise<boolean> => (await execute('CREATE TABLE IF NOT EXISTS t (a)')).startsWith('200');
  await until(isCreated, 'a commit', DEADLINE_MS);
});

test('permissions cannot be turned on if a shared HTTPS server has no member CA', async t => {
  const server = https.createServer({ ...WITHOUT_MEMBER_CA, requestCert: true, rejectUnauthorized: false });
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
  t.after(() => void server.close());
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  await using node = await Node.start({
    id: 1n,
    address,
    directory: temporaryDirectory(t),
    server,
    tls: WITHOUT_MEMBER_CA,
  });
  await using db = await node.connect('app');
  await assert.rejects(db.cluster.enforcePermissions(true), /accepts any trusted certificate as a member's/);
});
