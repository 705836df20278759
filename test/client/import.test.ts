/** Importing the client loads neither WebAssembly nor Raft. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { modulesIn } from '../support/builds/bundle.ts';

/** Prints the URL of each module that is loaded. */
const PROGRAM = `
import { register } from 'node:module';
register('data:text/javascript,' + encodeURIComponent(
  'import { writeSync } from "node:fs";' +
  'export async function load(url, context, next) { writeSync(1, url + "\\\\n"); return next(url, context); }'));
globalThis.WebAssembly = new Proxy({}, { get() { throw new Error('WebAssembly is used'); } });
const { connect, sql } = await import('dqlite-node/client');
if (typeof connect !== 'function' || typeof sql !== 'function') throw new Error('not the client');
`;

test('dqlite-node/client loads only the layers base, protocol and client', () => {
  const { status, stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', PROGRAM], {
    encoding: 'utf8',
    timeout: 20_000,
  });
  assert.equal(status, 0, stderr);
  const loaded = stdout.split('\n').filter(url => url.startsWith('file:'));
  assert.ok(loaded.length <= 25, `each file delays the start:\n${stdout}`);
  const layers = new Set(loaded.flatMap(url => modulesIn(new URL(url))).map(module => module.split('/')[0]));
  assert.deepEqual([...layers].toSorted(), ['base', 'client', 'protocol']);
});
