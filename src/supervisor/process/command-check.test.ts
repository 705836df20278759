import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary.ts';
import { checkStandbyPort, watchCommand } from './command-check.ts';

test('reports a broken package.json, and a removed package that it still lists', async t => {
  const cwd = temporaryDirectory(t);
  const [manifest, installed] = [path.join(cwd, 'package.json'), path.join(cwd, 'node_modules/local')];
  mkdirSync(installed, { recursive: true });
  writeFileSync(manifest, '\uFEFF{ "dependencies": { "local": "1", "bundled": "1" } }');
  const check = watchCommand([process.execPath], cwd, {}, []);
  await check();
  rmSync(installed, { recursive: true });
  await assert.rejects(check, /the package "local" is missing/);
  writeFileSync(manifest, '<<<<<<< HEAD');
  await assert.rejects(check, /package\.json is invalid/);
  writeFileSync(manifest, '{}');
  await check();
});

test('reports a directory that cannot be written, but not one that a start would create', async t => {
  const cwd = temporaryDirectory(t);
  const check = watchCommand([process.execPath], cwd, {}, [path.join(cwd, 'data/instances')]);
  await check();
  writeFileSync(path.join(cwd, 'data'), '');
  await assert.rejects(check, /instances cannot be written/);
});

test("reports a process at a standby's --to, unless a supervisor on this host shares the port", async t => {
  const server = net.createServer(socket => socket.destroy()).listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const to = { host: '127.0.0.1', port: (server.address() as net.AddressInfo).port };
  const check = (address: string, port?: number): Promise<void> =>
    checkStandbyPort(to, 'a:1', [{ address: 'a:1' }, { address, setup: { port } }]);
  await assert.rejects(check('b:1', to.port), /another process listens/);
  await assert.rejects(check('a:2', 1), /another process listens/);
  await check('a:2', to.port);
  await check('a:2');
});
