import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import { test } from 'node:test';
import { freePort } from '../../../test/support/ports.ts';
import { systemErrorText } from './system-text.ts';

test('reports the underlying error when connecting fails for every address of a host name', async () => {
  const [refusal] = (await once(net.connect(await freePort(), '127.0.0.1'), 'error')) as [NodeJS.ErrnoException];
  // Build the error as Node.js does, because macOS has no second IPv4 loopback address to connect to.
  const error = Object.assign(new AggregateError([refusal, refusal]), { code: refusal.code });
  assert.equal(systemErrorText(error), 'connection refused (ECONNREFUSED)');
});
