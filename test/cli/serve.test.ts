/** `dqlite-node serve` as a process manager, a log collector and a client see it. */

import assert from 'node:assert/strict';
import { chmodSync, existsSync, statSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { completeLines, run } from '../support/child.ts';
import { MAIN } from '../support/paths.ts';
import { serve, serveAndFail } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { administer } from '../../src/client/index.ts';
import { freePort } from '../support/ports.ts';
import { Connection } from '../support/client/connection.ts';

/** The format that log collectors parse: key=value, where the value is bare or a JSON string. */
const LOGFMT =
  /^time=\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z level=(debug|info|warn|error|fatal) msg=(?:[\w.:/@+-]+|"(?:[^"\\]|\\.)*")(?: [\w]+=(?:[\w.:/@+-]+|"(?:[^"\\]|\\.)*"))*$/;

test('serve prints one line with the bound address once the node is the leader', async t => {
  const directory = temporaryDirectory(t);
  const node = await serve(t, { directory, id: 7n, address: 'node.test:7', bind: '127.0.0.1:0' });
  // Not a bootstrap id: it waits to be added to a cluster.
  const lonely = await Connection.connect(node.address);
  assert.deepEqual(await lonely.call({ kind: 'leader' }), { kind: 'server', id: 0n, address: '' });
  await assert.rejects(lonely.open('x.db'), { code: 10250, message: 'not leader' });
  await node.stop();

  for (const id of [1n, 0x2dc171858c3155ben]) {
    const founder = await serve(t, {
      directory: temporaryDirectory(t),
      id,
      address: 'node.test:1',
      bind: '127.0.0.1:0',
    });
    assert.match(founder.address, /^127\.0\.0\.1:\d+$/);
    assert.notEqual(founder.port, 0);
    const client = await Connection.connect(founder.address);
    assert.deepEqual(await client.call({ kind: 'leader' }), { kind: 'server', id, address: 'node.test:1' });
    await client.open('x.db');
    await client.exec('CREATE TABLE t (id)');
    await founder.stop();
    assert.equal(founder.child.stdout, `ready ${founder.address}\n`);
  }
});

test('the data directory is created with its parents', async t => {
  const directory = path.join(temporaryDirectory(t), 'a', 'b');
  const node = await serve(t, { directory });
  await node.stop();
  assert.ok(existsSync(path.join(directory, 'metadata1')));
});

test('serve logs in logfmt to stderr, filtered by the requested level', async t => {
  const directory = temporaryDirectory(t);
  const node = await serve(t, { directory, args: ['--snapshot-threshold', '1', '--log-level', 'debug'] });
  const client = await Connection.open(node.address, 'a "quoted" name.db');
  await client.exec('CREATE TABLE t (id)');
  const line = await node.child.line(/snapshot taken/);
  assert.match(line, / index=\d+ bytes=\d+ ms=\d+$/);
  await node.stop();
  const lines = completeLines(node.child.stderr);
  assert.ok(lines.length >= 2);
  for (const one of lines) assert.match(one, LOGFMT);
  assert.match(lines[0]!, / level=info msg="role changed" role=leader term=1$/);

  const silent = await serve(t, { directory, args: ['--log-level', 'silent', '--bind', '0.0.0.0:0', '--insecure'] });
  await silent.stop();
  assert.equal(silent.child.stderr, '');
});

test('a node listens on an external address only with a secret, or with an explicit option and a warning', async t => {
  const directory = temporaryDirectory(t);
  const bind = '0.0.0.0:0';
  const { code, stderr } = await serveAndFail(t, { directory, bind });
  assert.equal(code, 1);
  assert.match(stderr, /anyone who can reach 0\.0\.0\.0:0 could read .*\n {2}hint: run "dqlite-node secret > /);
  const node = await serve(t, { directory, bind, args: ['--insecure'] });
  await node.child.line(
    /level=warn msg="anybody who reaches this address can read and write: .* address=0\.0\.0\.0:\d+$/,
    20_000,
  );
  await node.stop();
  assert.match((await serveAndFail(t, { directory, bind })).stderr, /anyone who can reach 0\.0\.0\.0:0/);
  const local = await serve(t, { directory: temporaryDirectory(t) });
  await local.stop();
  assert.doesNotMatch(local.child.stderr, /level=warn/);
});

test('a node keeps running after the reader of its log output exits', async t => {
  const node = await serve(t, { directory: temporaryDirectory(t), args: ['--snapshot-threshold', '2'] });
  node.child.process.stderr.destroy();
  node.child.process.stdout.destroy();
  const client = await Connection.open(node.address, 'x.db');
  await client.exec('CREATE TABLE t (id INTEGER PRIMARY KEY)');
  // Each snapshot produces a log line that cannot be written.
  for (let row = 0; row < 20; row++) await client.exec('INSERT INTO t DEFAULT VALUES');
  assert.deepEqual(await client.values('SELECT count(*) FROM t'), [[20n]]);
  await node.stop();
});

test(
  'the address @ listens on an abstract socket with an automatic name',
  { skip: process.platform !== 'linux' },
  async t => {
    const node = await serve(t, { directory: temporaryDirectory(t), bind: '@' });
    assert.match(node.address, /^@[0-9a-f]+$/);
    const client = await Connection.open(node.address, 'x.db');
    await client.exec('CREATE TABLE t (id)');
    await node.stop();
    assert.doesNotMatch(node.child.stderr, /level=warn/);
  },
);

test(
  'the address @name listens on the abstract socket with that name',
  { skip: process.platform !== 'linux' },
  async t => {
    const name = `dqlite-node-test-${process.pid}`;
    for (const bind of [`@${name}`, `@${`${name}-`.padEnd(107, 'x')}`]) {
      const node = await serve(t, { directory: temporaryDirectory(t), bind });
      assert.equal(node.address, bind);
      const client = await Connection.open(node.address, 'x.db');
      await client.exec('CREATE TABLE t (id)');
      await node.stop();
    }
  },
);

test('the last remaining voter of a cluster can restart after a kill', async t => {
  const directory = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const options = { directory, id: 1n, address, args: ['--latency-ms', '20'] };
  const node = await serve(t, options);
  const cluster = administer({ servers: [address] });
  await cluster.add({ id: 2n, address: '127.0.0.1:1' });
  await cluster.remove(2n);
  await node.kill();
  const again = await serve(t, options);
  assert.equal((await cluster.servers()).length, 1);
  await again.stop();
});

test('a restarted node keeps its ID, address and data', async t => {
  const directory = temporaryDirectory(t);
  const options = { directory, id: 0x2dc171858c3155ben, address: 'node.test:9', bind: '127.0.0.1:0' };
  const first = await serve(t, options);
  const client = await Connection.open(first.address, 'x.db');
  await client.exec("CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT); INSERT INTO t VALUES (1, 'one')");
  await first.stop();
  const second = await serve(t, options);
  const again = await Connection.open(second.address, 'x.db');
  assert.deepEqual(await again.values('SELECT * FROM t'), [[1n, 'one']]);
  assert.deepEqual(await again.call({ kind: 'cluster', format: 1 }), {
    kind: 'servers',
    servers: [{ id: options.id, address: options.address, role: 0 }],
  });
  await second.stop();
});

test('a secret file is created readable only by its owner, and a node warns if others can read it', async t => {
  const directory = temporaryDirectory(t);
  const file = path.join(directory, 'cluster.secret');
  const { code, stderr } = await run(t, 'sh', [
    '-c',
    'umask 022; exec "$0" "$1" secret > "$2"',
    process.execPath,
    MAIN,
    file,
  ]);
  assert.equal(code, 0, stderr);
  assert.equal(statSync(file).mode & 0o777, 0o600);
  const args = ['--secret-file', file];
  const quiet = await serve(t, { directory: path.join(directory, 'data'), args });
  await quiet.stop();
  assert.doesNotMatch(quiet.child.stderr, /level=warn/);
  chmodSync(file, 0o644);
  const node = await serve(t, { directory: path.join(directory, 'data'), args });
  await node.stop();
  assert.match(
    node.child.stderr,
    /level=warn msg="every user of this machine can read the key in this file: .* file=\S+cluster\.secret/,
  );
});
