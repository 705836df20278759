/** What `embed` runs for each combination of options and variables. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { checkEmbedOptions, findDifference, type EmbedOptions } from '../../../src/node/embed/options.ts';
import { embedWarnings, resolveEmbedSettings } from '../../../src/node/embed/settings.ts';
import type { Variables } from './application.ts';

const DIRECTORY = path.resolve('/srv/app/data');
const ARCHIVE = path.resolve('/mnt/backup');
const MEMBER = {
  DQLITE_ADDRESS: '127.0.0.1:9002',
  DQLITE_JOIN: '"127.0.0.1:9001,127.0.0.1:9002"\r',
  DQLITE_DIRECTORY: DIRECTORY,
  DQLITE_SECRET_FILE: 'cluster.secret',
};
const SERVERS = { DQLITE_SERVERS: '127.0.0.1:9005' };

const resolve = (env: Variables, options: Partial<EmbedOptions> = {}) =>
  resolveEmbedSettings({ database: 'app.db', ...options }, env);

function nodeOf(env: Variables, options: Partial<EmbedOptions> = {}) {
  const settings = resolve(env, options);
  assert.notEqual(settings.mode, 'client');
  return 'node' in settings ? JSON.parse(JSON.stringify(settings.node)) : undefined;
}

test('the variables are defaults for the options of the node', () => {
  const env = { ...MEMBER, ...SERVERS, DQLITE_ARCHIVE: ARCHIVE, DQLITE_HTTP: '127.0.0.1:8081' };
  const member = { address: '127.0.0.1:9002', join: ['127.0.0.1:9001', '127.0.0.1:9002'], directory: DIRECTORY };
  assert.deepEqual(nodeOf(env, { development: true }), {
    ...member,
    secretFile: 'cluster.secret',
    archive: { to: ARCHIVE },
    http: { address: '127.0.0.1:8081' },
  });
  assert.deepEqual(resolve(env).servers, member.join);
  const tokens = ['0123456789abcdef'];
  const node = { secret: 'explicit', archive: { autoRestore: true }, http: { tokens }, leases: true };
  assert.deepEqual(nodeOf(env, { node }), {
    ...member,
    ...node,
    archive: { to: ARCHIVE, autoRestore: true },
    http: { address: '127.0.0.1:8081', tokens },
  });
});

test('the S3 variables apply to the archive and the witness, unless the code has other settings', () => {
  const variables = { DQLITE_S3_ENDPOINT: 'http://127.0.0.1:1', DQLITE_S3_KEYS_FILE: 'keys', DQLITE_S3_ROLE: 'role' };
  const storesOf = (node: EmbedOptions['node']) => {
    const { archive, witness } = nodeOf({ ...MEMBER, ...variables }, { node });
    return [archive, witness];
  };
  const settings = { endpoint: 'http://127.0.0.1:1', keysFile: 'keys', role: 'role' };
  assert.deepEqual(storesOf({ archive: 's3://b/a' })[0], { to: 's3://b/a', ...settings });
  assert.deepEqual(storesOf({ witness: 's3://b/w' }), [undefined, { to: 's3://b/w', ...settings }]);
  const archive = { to: 's3://b/a', endpoint: 'http://127.0.0.1:2', keys: { id: 'id', secret: 'secret' } };
  // The witness inherits the archive's settings.
  assert.deepEqual(storesOf({ archive, witness: 's3://b/w' }), [archive, { to: 's3://b/w' }]);
});

for (const development of [false, true]) {
  test(`incomplete settings are an error with development: ${development}`, () => {
    const rejects = (env: Variables, message: RegExp): void =>
      assert.throws(() => resolve(env, { development }), { code: 'CONFIGURATION', message });
    for (const name of Object.keys(MEMBER)) {
      rejects({ ...MEMBER, ...SERVERS, [name]: undefined }, new RegExp(name));
      rejects({ ...MEMBER, ...SERVERS, [name]: '' }, new RegExp(name));
      rejects({ [name]: MEMBER[name as keyof typeof MEMBER] }, /DQLITE_(?:ADDRESS|JOIN)/);
    }
    rejects({ ...MEMBER, DQLITE_DIRECTORY: 'data' }, /DQLITE_DIRECTORY .* must be an absolute path/);
    rejects({ ...MEMBER, DQLITE_ARCHIVE: 'backup' }, /DQLITE_ARCHIVE must be an absolute path/);
    rejects({ ...MEMBER, DQLITE_ARCHIVE: '' }, /DQLITE_ARCHIVE is empty/);
    rejects({ DQLITE_ARCHIVE: ARCHIVE }, /DQLITE_ADDRESS nor DQLITE_SERVERS/);
    rejects({ DQLITE_SERVERS: '' }, /DQLITE_SERVERS is empty/);
  });
}

test('rejects a list of members with an empty entry', () => {
  for (const DQLITE_JOIN of ['127.0.0.1:9002,', '127.0.0.1:9002,,', '" ,127.0.0.1:9002"'])
    assert.throws(() => resolve({ ...MEMBER, DQLITE_JOIN }), { code: 'CONFIGURATION', message: /empty entry/ });
});

test('rejects a relative archive in the code', () => {
  for (const archive of ['backup', { to: 'backup' }])
    assert.throws(() => resolve(MEMBER, { node: { archive } }), { code: 'CONFIGURATION', message: /absolute path/ });
});

test('options for an archive without its location are an error', () => {
  assert.throws(() => resolve(MEMBER, { node: { archive: { autoRestore: true } } }), { code: 'USAGE' });
});

test('DQLITE_SERVERS alone selects a plain client', () => {
  assert.deepEqual(resolve({ ...SERVERS, DQLITE_SECRET_FILE: 'a.secret' }), {
    mode: 'client',
    servers: ['127.0.0.1:9005'],
    protection: { secretFile: 'a.secret' },
  });
  const client = { servers: ['127.0.0.1:9006'], secretFile: 'b.secret' };
  assert.deepEqual(resolve({ ...SERVERS, DQLITE_SECRET_FILE: 'a.secret' }, { client }), {
    mode: 'client',
    servers: client.servers,
    protection: { secretFile: 'b.secret' },
  });
});

test('development: true with DQLITE_SERVERS is an error that says how to choose either', () => {
  assert.throws(() => resolve(SERVERS, { development: true }), {
    code: 'CONFIGURATION',
    message: /development: true, but DQLITE_SERVERS names the cluster at 127\.0\.0\.1:9005/,
    hint: /pass development: false.*unset DQLITE_SERVERS/,
  });
  assert.equal(resolve({ ...SERVERS, ...MEMBER }, { development: true }).mode, 'member');
});

test('a member warns that it ignores development: true', () => {
  const options = { database: 'app.db', development: true };
  const [warning] = embedWarnings(resolve(MEMBER, options), options, MEMBER);
  assert.match(warning!, /development: true is ignored, because this process is a member of the cluster at 127/);
});

test("a development node needs the flag, and uses neither production's archive nor its secret", () => {
  assert.throws(() => resolve({}), { code: 'CONFIGURATION', message: /no cluster to use/ });
  const node = {
    archive: 's3://bucket/app',
    witness: 's3://bucket/w',
    secretFile: 'a',
    bind: '0.0.0.0:9001',
    leases: true,
  };
  assert.deepEqual(nodeOf({}, { development: true, node }), {
    address: '127.0.0.1:9019',
    directory: path.resolve('.dqlite'),
    leases: true,
  });
});

test('rejects options that need the main thread at exit, and misspelled ones', () => {
  const keys = () => ({ accessKeyId: '', secretAccessKey: '' });
  for (const [options, message] of [
    [{ node: { server: {} } }, /node\.server/],
    [{ node: { dial() {} } }, /node\.dial/],
    [{ client: { dial() {} } }, /client\.dial/],
    [{ node: { host: {} } }, /node\.host/],
    [{ node: { thread: false } }, /thread: false/],
    [{ node: { archive: { to: 's3://b/p', keys } } }, /node\.archive\.keys/],
    [{ node: { witness: { to: 's3://b/p', keys } } }, /node\.witness\.keys/],
    [{ node: { adress: '' } }, /unknown option "node\.adress"/],
    [{ migration: 'drizzle' }, /unknown option "migration"/],
    [{ development: 'false' }, /"development" .* boolean/],
    [{ migrate: { strict: true } }, /requires "migrations"/],
  ] as const)
    assert.throws(() => checkEmbedOptions({ database: 'app.db', ...options } as never), { code: 'USAGE', message });
});

test('a comparison of options names the difference, and ignores functions', () => {
  const options = () => ({
    node: { join: ['a'], onFailure() {}, logger: { id: Math.random() }, plainTextUntil: new Date(1) },
  });
  assert.equal(findDifference(options(), { ...options(), client: {}, migrate: undefined }), undefined);
  for (const [node, difference] of [
    [{ join: ['a', 'b'] }, 'node.join.1'],
    [{ plainTextUntil: new Date(2) }, 'node.plainTextUntil'],
    [{ archive: { days: 1 } }, 'node.archive.days'],
    [{ join: 'a' }, 'node.join'],
  ] as const)
    assert.equal(findDifference(options(), { node: { ...options().node, ...node } }), difference);
});
