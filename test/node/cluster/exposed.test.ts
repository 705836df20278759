/** No start serves other machines without credentials, unless the operator accepts that. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createSecret } from '../../../src/base/host/index.ts';
import { randomStreamFor, Scheduler, SimulatedNetwork, simulatedHost } from '../../../src/base/simulation/index.ts';
import { importCommandOf, withEnvironmentDefaults } from '../../../src/drivers/sync/replicated/options.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';

// `Node.start` loads this when it is needed. A simulation cannot wait for that.
await import('../../../src/node/local-node.ts');

const FIRST = 'n1.example:9001';
const EXPOSED = { code: 'CONFIGURATION', message: /^anyone who can reach n\d\.example:9001 could read/ };

function simulation() {
  const scheduler = new Scheduler();
  const network = new SimulatedNetwork({ scheduler, random: randomStreamFor(1, 'network') });
  const machine = (name: string) => {
    const host = simulatedHost({ seed: 1, scheduler, network, machine: name });
    const place = { address: `${name}.example:9001`, directory: '/data', host, stderrLevel: 'fatal' } as const;
    return (options: Partial<NodeOptions> = {}) => scheduler.run(Node.start({ ...place, ...options }), 60_000);
  };
  return { machine, close: (node: Node) => scheduler.run(node.close(), 60_000) };
}

test('a node with data refuses an unprotected address, and starts with each protection while no peer is up', async () => {
  const { machine, close } = simulation();
  const start = machine('n1');
  await close(await start({ insecure: true }));
  const join = [FIRST, 'n2.example:9001', 'n3.example:9001'];
  const plainTextUntil = new Date('2999-01-01');
  await assert.rejects(start({ join }), EXPOSED);
  await assert.rejects(start({ join, plainTextUntil }));
  const secret = createSecret();
  for (const options of [{ insecure: true }, { secret, plainTextUntil }, { secret }])
    await close(await start({ join, ...options }));
});

test('a new node refuses an unprotected address although its cluster has an unencrypted leader', async () => {
  const { machine, close } = simulation();
  const leader = await machine('n1')({ insecure: true });
  await assert.rejects(machine('n2')({ join: [FIRST] }), EXPOSED);
  await close(leader);
});

test('DQLITE_INSECURE is the default of the synchronous driver, and reaches its import command', () => {
  const optionsOf = (value: string, explicit = {}) =>
    withEnvironmentDefaults(explicit, { DQLITE_ADDRESS: FIRST, DQLITE_INSECURE: value });
  assert.equal(optionsOf('1').insecure, true);
  assert.equal(optionsOf('0').insecure, undefined);
  assert.equal(optionsOf('1', { insecure: false }).insecure, false);
  assert.throws(() => optionsOf('no'), /DQLITE_INSECURE must be 0 or 1/);
  assert.match(importCommandOf(optionsOf('1'), 'app.db', 'app.db'), / --insecure /);
  assert.doesNotMatch(importCommandOf(optionsOf('0'), 'app.db', 'app.db'), /--insecure/);
});
