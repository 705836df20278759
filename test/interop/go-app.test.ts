/** Clusters of our nodes and Go programs that use go-dqlite's `app` package, with the encryption that such programs use. */

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { after, before, describe, test } from 'node:test';
import { administer, connect, type Client } from '../../src/client/index.ts';
import { buildGo } from '../support/builds/go.ts';
import { Child, run } from '../support/child.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { needPrograms } from '../support/cluster/peers.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { dialAs } from './https-member.ts';

type Mode = 'tls' | 'https';
type Kind = 'ours' | 'go';

const CERTIFICATE = path.join(ROOT, 'test/fixtures/certificates/node.pem');
const AUTHORITY = path.join(ROOT, 'test/fixtures/certificates/root.pem');
const PEM = readFileSync(CERTIFICATE, 'utf8');
const CERTIFIED = { cert: PEM, key: PEM, ca: readFileSync(AUTHORITY, 'utf8') };
const START_MS = 30_000;

const works: (() => void | Promise<void>)[] = [];
const scope: Scope = { after: work => works.push(work) };
const program = path.join(temporaryDirectory(scope), 'go-member');

before(async () => {
  needPrograms('go');
  await buildGo('test/interop/go-member.go', program);
});
after(async () => {
  for (const work of works) await work();
});

function start(
  t: Scope,
  mode: Mode,
  kind: Kind,
  address: string,
  directory: string,
  servers: readonly string[],
): Child {
  mkdirSync(directory);
  if (kind === 'go') return new Child(t, program, [mode, address, directory, CERTIFICATE, AUTHORITY, ...servers]);
  if (mode === 'https') {
    const script = path.join(ROOT, 'dist/test/interop/https-member.js');
    return new Child(t, process.execPath, [script, address, directory, CERTIFICATE, AUTHORITY, ...servers]);
  }
  const options = ['--tls-cert', CERTIFICATE, '--tls-key', CERTIFICATE, '--tls-ca', AUTHORITY];
  const join = servers.length === 0 ? ['--id', '1'] : ['--join', servers.join()];
  return new Child(t, process.execPath, [MAIN, 'serve', '--address', address, '--dir', directory, ...options, ...join]);
}

async function notes(db: Client): Promise<string[]> {
  return (await db.query<{ text: string }>('SELECT text FROM note')).map(({ text }) => text).sort();
}

/** Starts three members in turn. Each kind is the leader once, and the second leader is killed. */
async function play(t: Scope, mode: Mode, kinds: readonly [Kind, Kind, Kind]): Promise<void> {
  const folder = temporaryDirectory(t);
  const addresses: string[] = [];
  const members: Child[] = [];
  for (const kind of kinds) {
    const address = `127.0.0.1:${await freePort()}`;
    const member = start(t, mode, kind, address, path.join(folder, String(addresses.length)), addresses);
    await member.line(/^ready/, START_MS);
    addresses.push(address);
    members.push(member);
  }
  const protection = mode === 'tls' ? { tls: CERTIFIED } : { dial: dialAs(CERTIFIED) };
  const cluster = administer({ servers: addresses, ...protection });
  // In a cluster of two, a Go program is a spare, and only a Go leader promotes it automatically.
  const hasVoters = async (): Promise<boolean> => {
    const servers = await cluster.servers();
    const others = servers.filter(({ role }) => role !== 'voter');
    // Another change may be in progress, because our nodes become voters automatically.
    if (kinds[0] === 'ours') await Promise.allSettled(others.map(({ id }) => cluster.assign(id, 'voter')));
    // An embedded node is ready before it has joined.
    return others.length === 0 && servers.length === kinds.length;
  };
  await until(hasVoters, 'three voters', START_MS);
  const db = await connect({ servers: addresses, database: 'x.db', ...protection });
  t.after(() => db.close());
  const byGo = addresses.filter((_, position) => kinds[position] === 'go');
  assert.deepEqual(await notes(db), byGo.sort(), 'what the Go programs have written');
  await db.exec("INSERT INTO note VALUES ('the first leads')");

  const second = addresses[1]!;
  const id = (await cluster.servers()).find(({ address }) => address === second)!.id;
  await cluster.transfer(id);
  await db.exec("INSERT INTO note VALUES ('the second leads')");
  assert.equal((await cluster.leader()).address, second);
  members[1]!.signal('SIGKILL');
  await members[1]!.exited;
  // Unlike a write, a read is retried if its connection turns out to be dead.
  await notes(db);
  await db.exec("INSERT INTO note VALUES ('the second is dead')", [], { timeoutMs: START_MS });
  assert.notEqual((await cluster.leader()).address, second);
  assert.deepEqual((await notes(db)).slice(byGo.length), ['the first leads', 'the second is dead', 'the second leads']);
}

describe('clusters with go-dqlite and dqlite-node members', { concurrency: true }, () => {
  test('permissions cannot be enabled with a go-dqlite member, and status explains why', async t => {
    const folder = temporaryDirectory(t);
    const [ours, go] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
    // Without --tls-member-ca, every accepted certificate is a member's.
    const tls = [
      '--tls-cert',
      CERTIFICATE,
      '--tls-key',
      CERTIFICATE,
      '--tls-ca',
      AUTHORITY,
      '--tls-member-ca',
      AUTHORITY,
    ];
    const own = ['serve', '--id', '1', '--address', ours, '--dir', path.join(folder, 'ours'), ...tls];
    await new Child(t, process.execPath, [MAIN, ...own]).line(/^ready/, START_MS);
    await start(t, 'tls', 'go', go, path.join(folder, 'go'), [ours]).line(/^ready/, START_MS);
    const reason = new RegExp(`${go} does not enforce them, because it runs C dqlite`);
    await assert.rejects(administer({ servers: [ours], tls: CERTIFIED }).enforcePermissions(true), reason);
    const options = ['-s', ours, ...tls.slice(0, 6)];
    const { stdout } = await run(t, process.execPath, [MAIN, 'status', ...options]);
    assert.match(stdout, new RegExp(`^permissions +unavailable: ${reason.source}`, 'm'));
  });
  test('a go-dqlite member joins over TLS and becomes the leader', t => play(t, 'tls', ['ours', 'go', 'ours']));
  test('a node joins a go-dqlite cluster over TLS and becomes the leader', t => play(t, 'tls', ['go', 'ours', 'go']));
  test('a go-dqlite member joins behind HTTPS servers and becomes the leader', t =>
    play(t, 'https', ['ours', 'go', 'ours']));
  test('a node joins a go-dqlite cluster behind HTTPS servers and becomes the leader', t =>
    play(t, 'https', ['go', 'ours', 'go']));
});
