/** Debian and Ubuntu resolve a machine's own name to a loopback address, which other machines cannot reach. */

import assert from 'node:assert/strict';
import dns from 'node:dns';
import { test, type TestContext } from 'node:test';
import { nodejsHost, silentLogger, type Logger } from '../../../src/base/host/index.ts';
import { LeaderAccess } from '../../../src/client/internal.ts';
import { Node } from '../../../src/node/index.ts';
import { freePorts } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

function resolveAllToLoopback(t: TestContext): void {
  const { lookup } = dns;
  t.mock.method(dns.promises.Resolver.prototype, 'resolve4', async () => []);
  t.mock.method(dns, 'lookup', (_name: string, ...rest: unknown[]) =>
    Reflect.apply(lookup, dns, ['127.0.0.1', ...rest]),
  );
}

for (const [name, isExplained] of [
  ['db1.test', true],
  ['localhost', false],
  ['127.0.0.1', false],
] as const) {
  test(`the node and bootstrap ${isExplained ? 'suggest' : 'do not suggest'} --bind for ${name}`, async t => {
    resolveAllToLoopback(t);
    const port = await freePorts(2);
    const join = [`${name}:${port}`, `${name}:${port + 1}`];
    const warnings: string[] = [];
    const logger: Logger = { ...silentLogger, warn: (...line) => void warnings.push(JSON.stringify(line)) };
    const host = nodejsHost();
    await using node = await Node.start({
      address: join[0]!,
      directory: temporaryDirectory(t),
      join,
      insecure: true,
      http: { address: `${name}:0` },
      logger,
      host,
    });
    assert.equal(node.boundAddress, `127.0.0.1:${port}`);
    for (const option of ['the option bind', 'the option http.address'])
      assert.equal(
        warnings.some(line => line.includes(option) && line.includes('loopback')),
        isExplained,
        option,
      );
    // The node reports the first refusal, and the client itself gets the second.
    for (const server of join) {
      const { cluster } = new LeaderAccess(host, [server], false, undefined, { acquireTimeoutMs: 1 });
      await assert.rejects(cluster.bootstrap(), {
        message: /ECONNREFUSED/,
        hint: isExplained ? /loopback.*--bind/ : undefined,
      });
    }
  });
}
