/** Starts that must fail. Each exits with code 1, prints the problem and its fix on stderr, and causes no further damage. */

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, test } from 'node:test';
import type { Finished } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { within } from '../support/wait.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { serve, serveAndFail, serveArguments, type ServeOptions } from '../support/cluster/serve.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { Connection } from '../support/client/connection.ts';

const commandLine = new CommandLine({ after });

/** Starts a node that must fail to start. Returns its output without log lines. */
async function refusal(options: ServeOptions): Promise<string> {
  return messageOf(await commandLine.run(serveArguments(options)));
}

function messageOf({ code, stdout, stderr }: Finished): string {
  assert.equal(stdout, '');
  assert.equal(code, 1, stderr);
  const lines = stderr.split('\n').filter(line => line !== '' && !line.startsWith('time='));
  assert.match(lines[0]!, /^dqlite-node: /, stderr);
  assert.ok(lines.length <= 2, `one line of message, one of advice:\n${stderr}`);
  if (lines.length === 2) assert.match(lines[1]!, /^ {2}hint: /);
  return lines.join('\n');
}

/** Every file in a directory. */
function contents(directory: string): Map<string, string> {
  return new Map(readdirSync(directory).map(name => [name, readFileSync(path.join(directory, name), 'latin1')]));
}

/** A directory in which a node has run and written data. */
async function usedDirectory(scope: Scope, ...args: string[]): Promise<string> {
  const directory = temporaryDirectory(scope);
  const node = await serve(scope, { directory, args });
  const client = await Connection.open(node.address, 'x.db');
  await client.exec('CREATE TABLE t (id INTEGER PRIMARY KEY)');
  for (let row = 0; row < 20; row++) await client.exec('INSERT INTO t DEFAULT VALUES');
  await node.stop();
  return directory;
}

test('serve fails if the address is in use, and leaves a new directory reusable', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const first = await serve(t, { directory: temporaryDirectory(t), address });
  const directory = temporaryDirectory(t);
  const message = messageOf(await serveAndFail(t, { directory, address }));
  assert.match(message, new RegExp(`cannot listen on ${address}: .*EADDRINUSE`));
  assert.match(message, /hint: choose another address, or stop the process that is using this one/);
  // The suggested fix works.
  const other = await serve(t, { directory, address: `127.0.0.1:${await freePort()}` });
  await other.stop();
  await first.stop();
});

test('serve fails with a hint if the address does not belong to this machine', async t => {
  assert.match(
    await refusal({ directory: temporaryDirectory(t), address: '203.0.113.7:1', args: ['--insecure'] }),
    /cannot listen on 203\.0\.113\.7:1: .*EADDRNOTAVAIL.*\n {2}hint: this address does not belong to this machine/,
  );
});

test('serve rejects a wildcard as the address of a new node', async t => {
  for (const address of ['0.0.0.0:9001', '[::]:9001']) {
    const message = await refusal({ directory: temporaryDirectory(t), address, bind: '127.0.0.1:0' });
    assert.match(message, /cannot be a node's address, .*\n {2}hint: .*--bind/);
  }
});

test('serve rejects a join list with an empty entry', async t => {
  const { code, stderr } = await commandLine.run(
    serveArguments({ directory: temporaryDirectory(t), args: ['--join', '127.0.0.1:1,'] }),
  );
  assert.equal(code, 2);
  assert.match(stderr, /--join has an empty entry/);
});

test('serve warns that an address without a port means port 8080', async t => {
  const args = ['--join', '127.0.0.1'];
  const node = await serve(t, { directory: temporaryDirectory(t), address: '127.0.0.1', bind: '127.0.0.1:0', args });
  assert.match(node.child.stderr, /level=warn msg="--address has no port, so it means port 8080/);
  assert.match(node.child.stderr, /level=warn msg="--join has no port, so it means port 8080/);
  await node.stop();
});

test('a node that is waiting to join a cluster stops immediately on request', async t => {
  const args = ['--join', `127.0.0.1:${await freePort()}`];
  const node = await serve(t, { directory: temporaryDirectory(t), id: 5n, args });
  await node.child.line(/asking to become a member/);
  node.child.signal('SIGTERM');
  assert.deepEqual(await node.child.end(2000), { code: 0, signal: null });
});

test('serve rejects a directory that a running node uses, without disturbing that node', async t => {
  const directory = temporaryDirectory(t);
  const first = await serve(t, { directory });
  const message = messageOf(await serveAndFail(t, { directory }));
  assert.match(message, new RegExp(`${directory} is in use by process ${first.child.pid} `));
  assert.match(message, /hint: stop that process/);
  const client = await Connection.open(first.address, 'x.db');
  await client.exec('CREATE TABLE t (id)');
  await first.stop();
  const second = await serve(t, { directory });
  await second.stop();
});

test('a node exits when its directory is deleted', async t => {
  const directory = temporaryDirectory(t);
  const node = await serve(t, { directory });
  rmSync(directory, { recursive: true });
  assert.equal((await node.child.end()).code, 1);
  assert.match(
    node.child.stderr,
    /was deleted or replaced while the node was using it\n {2}hint: stop the node before you move/,
  );
  assert.ok(!existsSync(directory));
});

test('serve takes over the lock of a killed process, even before the process is reaped', async t => {
  const directory = temporaryDirectory(t);
  const first = await serve(t, { directory });
  await first.kill();
  assert.ok(existsSync(path.join(directory, 'dqlite-node-lock')));
  const second = await serve(t, { directory });
  await second.stop();

  // `sleep` replaces the shell and never waits for its child, so the killed child becomes a zombie.
  const command = [process.execPath, MAIN, 'serve', '--id', '1', '--address', 'node.test:1', '--bind', '127.0.0.1:0'];
  const parent = spawn('sh', ['-c', '"$@" & exec sleep 60', 'sh', ...command, '--dir', directory], {
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  t.after(() => parent.kill('SIGKILL'));
  await within(once(parent.stdout, 'data'), 'the child of a shell is ready');
  const owner = JSON.parse(readFileSync(path.join(directory, 'dqlite-node-lock'), 'utf8')) as { pid: number };
  assert.notEqual(owner.pid, parent.pid);
  process.kill(owner.pid, 'SIGKILL');
  const third = await serve(t, { directory });
  assert.match(readFileSync(`/proc/${owner.pid}/stat`, 'utf8'), /\) Z /, 'it was a zombie all the time');
  await third.stop();
});

test('exactly one of many concurrent starts takes over the lock of a dead process', async t => {
  const directory = temporaryDirectory(t);
  await (await serve(t, { directory })).kill();
  const starts = await Promise.allSettled(Array.from({ length: 6 }, () => serve(t, { directory })));
  const winners = starts.flatMap(start => (start.status === 'fulfilled' ? [start.value] : []));
  assert.equal(winners.length, 1);
  for (const start of starts) {
    if (start.status === 'rejected') assert.match(String(start.reason), /is in use by (?:another )?process/);
  }
  await winners[0]!.stop();
});

test('serve reports the file and offset of damage and changes nothing', async t => {
  const good = await usedDirectory(t, '--snapshot-threshold', '10', '--snapshot-trailing', '4');
  // A slow snapshot can include the last entry, and damage in an unneeded segment does not prevent startup.
  const node = await serve(t, { directory: good });
  await (await Connection.open(node.address, 'x.db')).exec('CREATE TABLE later (a)');
  await node.stop();
  const names = readdirSync(good);
  const closed = names.filter(name => /^\d{16}-\d{16}$/.test(name)).sort();
  const indexOf = (name: string): number => Number(name.split('-')[2]);
  const snapshots = names.filter(name => /^snapshot-\d+-\d+-\d+$/.test(name)).sort((a, b) => indexOf(a) - indexOf(b));
  const snapshot = snapshots.pop();
  assert.ok(closed.length > 0 && snapshot !== undefined, names.join(', '));
  const cases: readonly (readonly [file: string, byte: number, where: RegExp])[] = [
    [closed.at(-1)!, 1000, /at offset \d+: .*; entries \d+ to \d+ are affected/],
    [closed.at(-1)!, 0, /: unknown segment format \d+/],
    [`${snapshot}.meta`, 40, /at offset \d+/],
    [snapshot, 3000, /up to entry \d+ of term 1; it cannot be rebuilt from older snapshots and the log/],
    ['metadata1', 0, /; the current term and vote are unknown/],
  ];
  for (const [file, byte, where] of cases) {
    const directory = temporaryDirectory(t);
    cpSync(good, directory, { recursive: true });
    // With an older snapshot the node may start without the newest one.
    for (const older of snapshots) for (const end of ['', '.meta']) rmSync(path.join(directory, `${older}${end}`));
    const bytes = readFileSync(path.join(directory, file));
    assert.ok(byte < bytes.length, `${file} has ${bytes.length} bytes`);
    bytes[byte]! ^= 0x40;
    writeFileSync(path.join(directory, file), bytes);
    const before = contents(directory);
    const message = await refusal({ directory });
    assert.ok(message.includes(`${directory}: ${file}`), `${file}: ${message}`);
    assert.match(message, where, file);
    assert.match(message, /hint: in a cluster, start this node with --join .* No file was changed/);
    assert.deepEqual(contents(directory), before, `${file}: nothing was changed`);
  }
});

test('serve rejects an ID or address that contradicts the directory, with a hint that preserves the data', async t => {
  const directory = await usedDirectory(t);
  const otherId = await refusal({ directory, id: 2n });
  assert.match(otherId, /it belongs to node 1 node\.test:1, not 2 node\.test:1\n {2}hint: omit --id:/);
  const moved = { directory, address: 'other.test:1', bind: '127.0.0.1:0' };
  for (const args of [[], ['--join', 'other.test:1']]) {
    const otherAddress = await refusal({ ...moved, args });
    assert.match(otherAddress, /it belongs to node 1 node\.test:1, not 1 other\.test:1/);
    const [, command] = /run "dqlite-node (recover [^"]+)" and start the node again/.exec(otherAddress) ?? [];
    assert.equal(command, `recover --dir ${directory} --member 1,other.test:1,voter`);
  }
  const recover = ['recover', '--dir', directory, '--member', '1,other.test:1,voter', '--yes'];
  const { code, stderr } = await commandLine.run(recover);
  assert.equal(code, 0, stderr);
  // The second start finds what the first one has written.
  for (let start = 0; start < 2; start++) await (await serve(t, moved)).stop();
});

test('serve rejects an info.yaml that is malformed or contradicts the command line', async t => {
  const directory = await usedDirectory(t);
  const file = path.join(directory, 'info.yaml');
  writeFileSync(file, 'Address: node.test:1\nID: 3297041220608546238\nRole: 0\n');
  const message = await refusal({ directory });
  assert.match(message, /info\.yaml specifies node 3297041220608546238 at node\.test:1, not 1 at node\.test:1/);
  writeFileSync(file, 'Address: elsewhere.test:1\nID: 1\nRole: 0\n');
  assert.match(await refusal({ directory }), /info\.yaml specifies node 1 at elsewhere\.test:1, not 1 at node\.test:1/);
  writeFileSync(file, 'Address: [node.test\n');
  assert.match(await refusal({ directory }), /info\.yaml cannot be read: .*\n {2}hint: restore the file/);
  writeFileSync(file, 'Address: node.test:1\nID: 1\nRole: 0\n');
  await (await serve(t, { directory })).stop();
});

test('serve fails with a hint if the data directory path is a file', async t => {
  const file = path.join(temporaryDirectory(t), 'file');
  writeFileSync(file, '');
  const hint = 'hint: specify a directory, or a path that does not exist yet';
  const message = await refusal({ directory: file });
  assert.equal(message, `dqlite-node: ${file} cannot be opened: not a directory\n  ${hint}`);
  assert.match(await refusal({ directory: path.join(file, 'below') }), /below cannot be opened: .*ENOTDIR/);
});
