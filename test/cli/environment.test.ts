/** Commands take their servers, secret and archive settings from `DQLITE_*` variables. */

import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { archiveLocationOf } from '../../src/cli/archive-options.ts';
import { createSecret } from '../../src/base/host/index.ts';
import { FakeS3 } from '../support/archive/fake-s3.ts';
import { Child } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const NOWHERE = '127.0.0.1:1';

function fileWith(t: TestContext, text: string): string {
  const file = path.join(temporaryDirectory(t), 'file');
  writeFileSync(file, text, { mode: 0o600 });
  return file;
}

test('servers come from -s, DQLITE_SERVERS, DQLITE_JOIN or DQLITE_ADDRESS, in this order', async t => {
  const commandLine = new CommandLine(t);
  const [address] = (await TestCluster.start(t, 1)).servers as [string];
  const cases: [Record<string, string>, ...string[]][] = [
    [{ DQLITE_SERVERS: ` "${address}"\r`, DQLITE_JOIN: NOWHERE, DQLITE_ADDRESS: NOWHERE }],
    [{ DQLITE_JOIN: `'${address}', '${address}'`, DQLITE_ADDRESS: NOWHERE }],
    [{ DQLITE_ADDRESS: address }],
    [{ DQLITE_SERVERS: NOWHERE, DQLITE_JOIN: '', DQLITE_ADDRESS: '$HOST' }, '-s', address],
  ];
  for (const [env, ...args] of cases) {
    const { code, stdout } = await commandLine.run(['status', ...args], { env });
    assert.equal(code, 0, `${JSON.stringify(env)}\n${stdout}`);
  }
  const empty = await commandLine.run(['status'], { env: { DQLITE_SERVERS: '', DQLITE_ADDRESS: address } });
  assert.deepEqual([empty.code, empty.stdout], [1, '']);
  assert.match(empty.stderr, /^dqlite-node: DQLITE_SERVERS is empty/);
});

test("DQLITE_SECRET_FILE is honored, but an application's secret is not sent to another cluster", async t => {
  const commandLine = new CommandLine(t);
  const secretFile = fileWith(t, createSecret());
  const [encrypted] = (await TestCluster.start(t, 1, { secretFile })).servers as [string];
  const [plain] = (await TestCluster.start(t, 1)).servers as [string];
  const application = { DQLITE_ADDRESS: encrypted, DQLITE_SECRET_FILE: `"${secretFile}"` };
  const cases: [Record<string, string>, ...string[]][] = [
    [application],
    [application, '-s', encrypted],
    [application, '-s', plain],
    [{ DQLITE_SECRET_FILE: secretFile }, '-s', encrypted],
    [{ ...application, DQLITE_SECRET_FILE: 'missing' }, '--secret-file', secretFile],
  ];
  for (const [env, ...args] of cases) {
    const { stdout, stderr } = await commandLine.run(['sql', ...args, 'app', 'SELECT 7'], { env });
    assert.equal(stdout, '7\n', `${JSON.stringify([env, args])}\n${stderr}`);
  }
});

test('restore finds its archive through DQLITE_ARCHIVE and DQLITE_S3_*', async t => {
  const commandLine = new CommandLine(t);
  const s3 = await FakeS3.start(t);
  const archive = { to: 's3://bucket', endpoint: s3.endpoint, keys: { id: 'id', secret: 'secret' } };
  const cluster = await TestCluster.start(t, 1, { archive });
  const db = await cluster.client('shop');
  await db.exec('CREATE TABLE t (a)');
  const entry = Number((await db.token()).split(/[-_]/)[1]);
  const env = {
    DQLITE_ARCHIVE: '"s3://bucket"',
    DQLITE_S3_ENDPOINT: s3.endpoint,
    DQLITE_S3_KEYS_FILE: fileWith(t, '[default]\naws_access_key_id = id\naws_secret_access_key = secret\n'),
    // The archive is not encrypted, and an unneeded secret does no harm.
    DQLITE_SECRET_FILE: fileWith(t, createSecret()),
    AWS_ENDPOINT_URL: `http://${NOWHERE}`,
  };
  const isArchived = async (): Promise<boolean> =>
    ((await cluster.members[0]!.node.status()).archive?.entry ?? 0) >= entry;
  await until(isArchived, 'the table is archived', 60_000);
  const { stdout, stderr } = await commandLine.run(['restore', temporaryDirectory(t)], { env });
  assert.match(stdout, /^shop as of entry \d+: written to /, stderr);
});

test('an S3 option overrides its environment variable and the variables for other kinds of credentials', t => {
  const env = { DQLITE_S3_REGION: ' "eu-west-1" ', DQLITE_S3_KEYS_FILE: 'keys', DQLITE_S3_PROFILE: '' };
  Object.assign(process.env, env);
  t.after(() => Object.keys(env).forEach(name => delete process.env[name]));
  const { region, keysFile, profile } = archiveLocationOf('s3://b', {});
  assert.deepEqual([region, keysFile, profile], ['eu-west-1', 'keys', undefined]);
  const given = archiveLocationOf('s3://b', { 's3-region': 'r', 's3-token-file': 'token' });
  assert.deepEqual([given.region, given.keysFile, given.tokenFile], ['r', undefined, 'token']);
});

test('serve does not bootstrap a cluster that a variable lists with other nodes, but restarts with its data', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const directory = path.join(temporaryDirectory(t), 'data');
  const start = (variables: object, ...flags: string[]): Child =>
    new Child(t, process.execPath, [MAIN, 'serve', '--address', address, '--dir', directory, ...flags], {
      env: { ...variables },
    });
  const servers = `127.0.0.1:1,${address}`;
  for (const name of ['DQLITE_JOIN', 'DQLITE_SERVERS']) {
    const refused = start({ [name]: servers });
    assert.equal((await refused.end()).code, 2);
    assert.ok(refused.stderr.includes(`${name} lists other nodes`) && !existsSync(directory), refused.stderr);
  }
  // A scratch node in an application's shell is not in the list. Afterwards the directory has data.
  for (const list of ['127.0.0.1:1,127.0.0.1:2', `${servers},`]) {
    const node = start({ DQLITE_JOIN: list });
    await Promise.all([node.line(/^ready /), node.line(/DQLITE_JOIN is ignored: pass --join/)]);
    node.signal('SIGTERM');
    await node.end();
  }
});

test('serve requires the tokens of DQLITE_HTTP_TOKEN_FILE, and may have an empty secret if it is insecure', async t => {
  const cwd = temporaryDirectory(t);
  const token = 'a-token-0123456789';
  writeFileSync(path.join(cwd, 'tokens'), token, { mode: 0o600 });
  const args = [
    MAIN,
    'serve',
    '--address',
    `127.0.0.1:${await freePort()}`,
    '--dir',
    'data',
    '--http',
    '127.0.0.1:0',
    '--insecure',
  ];
  const node = new Child(t, process.execPath, args, {
    cwd,
    env: { DQLITE_HTTP_TOKEN_FILE: 'tokens', DQLITE_SECRET: '' },
  });
  const url = `http://${(await node.line(/^http /)).slice(5)}/metrics`;
  assert.equal((await fetch(url)).status, 401);
  assert.equal((await fetch(url, { headers: { authorization: `Bearer ${token}` } })).status, 200);
});
