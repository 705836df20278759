/** These tests replace both resolvers. test/cli/silent-names.test.ts uses the real ones. */

import assert from 'node:assert/strict';
import dns from 'node:dns';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { hostname } from 'node:os';
import { test, type TestContext } from 'node:test';
import { freePort } from '../../../test/support/ports.ts';
import { until } from '../../../test/support/wait.ts';
import { accepts } from './acceptance.ts';
import { lookUpHost, lookUpService } from './name-lookup.ts';
import { serversAt } from './nodejs-net.ts';
import { realClock } from './real-clock.ts';

const PATIENT = { timeoutMs: 30_000 };
const failure = (code: string) => Object.assign(new Error(code), { code });
const addressOf = async (name: string) => (await lookUpHost(name, PATIENT))[0]!.address;

function mockResolvers(t: TestContext, probeCode = 'ECONNREFUSED') {
  const pending: ((error: Error | null, addresses?: object[]) => void)[] = [];
  t.mock.method(dns.promises.Resolver.prototype, 'resolve4', () => Promise.reject(failure(probeCode)));
  t.mock.method(dns, 'lookup', (_name: string, _options: object, done: () => void) => pending.push(done));
  const answer = async (result: string | Error) => {
    await until(() => pending.length > 0, 'a lookup');
    if (typeof result === 'string') pending.shift()!(null, [{ address: result, family: 4 }]);
    else pending.shift()!(result);
  };
  const resolveAs = async (name: string, result: string | Error) =>
    (await Promise.all([addressOf(name), answer(result)]))[0];
  return { pending, answer, resolveAs };
}

test('callers share a slow lookup, get the last good address meanwhile, and then the new one', async t => {
  const { pending, answer, resolveAs } = mockResolvers(t);
  await resolveAs('slow.test', '127.0.0.2');
  for (let i = 0; i < 10; i++) assert.equal(await addressOf('slow.test'), '127.0.0.2');
  assert.equal(pending.length, 1);
  await Promise.all([lookUpHost('slow.test', { ...PATIENT, mustBeCurrent: true }), answer('127.0.0.3')]);
  assert.equal(await addressOf('slow.test'), '127.0.0.3');
});

test('the last good address survives a temporary failure, but not the deletion of the name', async t => {
  const { resolveAs } = mockResolvers(t);
  await resolveAs('deleted.test', '127.0.0.2');
  assert.equal(await resolveAs('deleted.test', failure('EAI_AGAIN')), '127.0.0.2');
  await assert.rejects(resolveAs('deleted.test', failure('ENOTFOUND')), { code: 'ENOTFOUND' });
  await assert.rejects(lookUpHost('deleted.test', { timeoutMs: 300 }), { code: 'EAI_AGAIN' });
});

test('a member does not count as down because its last good address refuses connections', async t => {
  const port = await freePort();
  await mockResolvers(t).resolveAs('moved.test', '127.0.0.1');
  assert.equal(await accepts(`moved.test:${port}`, 500), true);
});

test("the system's resolver can resolve a name that direct queries cannot", async t => {
  assert.equal(await mockResolvers(t, 'ETIMEOUT').resolveAs('cached.test', '127.0.0.2'), '127.0.0.2');
});

test('SRV records fall back to the last good answer, for the 1000 most recent names', async t => {
  const records = [{ name: 'a.test', port: 1 }];
  const { mock } = t.mock.method(dns.promises.Resolver.prototype, 'resolveSrv', async () => records);
  for (let i = 0; i <= 1000; i++) await lookUpService(`_db._tcp.${i}.test`, PATIENT);
  mock.mockImplementation(() => Promise.reject(failure('ETIMEOUT')));
  assert.deepEqual(await lookUpService('_db._tcp.1.test', PATIENT), records);
  await assert.rejects(lookUpService('_db._tcp.0.test', PATIENT), { code: 'ETIMEOUT' });
});

test('an SRV query outwaits a slow name server before it retries or gives up', async t => {
  t.mock.method(dns.promises.Resolver.prototype, 'resolveSrv', async () => [{ name: 'a.test', port: 1 }]);
  const { mock } = t.mock.method(dns.promises, 'Resolver');
  const timers = t.mock.method(realClock, 'setTimer');
  const servers = serversAt('_db._tcp.slow.test');
  for (const [delayMs, expire] of timers.mock.calls.map(call => call.arguments)) if (delayMs < 3000) expire();
  assert.deepEqual(await servers, ['a.test:1']);
  assert.ok((mock.calls[0]!.arguments as [dns.ResolverOptions])[0].timeout! >= 3000);
});

test('probes a name unless another source may resolve it first', { skip: process.platform !== 'linux' }, async t => {
  const files: Record<string, string> = { '/etc/resolv.conf': 'nameserver 127.0.0.1', '/etc/hosts': '' };
  const read = t.mock.method(fs, 'readFileSync', (file: string) => files[file]);
  syncBuiltinESMExports();
  t.after(() => {
    read.mock.restore();
    syncBuiltinESMExports();
  });
  let nowMs = realClock.monotonicMs();
  t.mock.method(realClock, 'monotonicMs', () => (nowMs += 60_000));
  const probe = t.mock.method(dns.promises.Resolver.prototype, 'resolve4', async () => ['127.0.0.1']);
  t.mock.method(dns, 'lookup', (_name: string, _options: object, done: (error: Error) => void) =>
    done(failure('EAI_AGAIN')),
  );
  for (const [sources, name, expected] of [
    ['files dns myhostname', 'a.test', 'answered'],
    ['files myhostname dns', 'b.test', 'probed'],
    ['files mdns4_minimal [NOTFOUND=return] dns', 'c.test', 'probed'],
    ['mymachines resolve [!UNAVAIL=return] files', 'd.test', 'probed'],
    ['files mdns4_minimal [NOTFOUND=return] dns', 'e.local', 'skipped'],
    ['files myhostname dns', hostname(), 'skipped'],
    ['files ldap dns', 'f.test', 'skipped'],
    ['files', 'g.test', 'skipped'],
  ] as const) {
    files['/etc/nsswitch.conf'] = `hosts:\t${sources}\n`;
    probe.mock.resetCalls();
    const outcome = await addressOf(name).then(
      () => 'answered',
      () => (probe.mock.callCount() > 0 ? 'probed' : 'skipped'),
    );
    assert.equal(outcome, expected, `${name} with ${sources}`);
  }
});
