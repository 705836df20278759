import assert from 'node:assert/strict';
import { test } from 'node:test';
import { administer } from './index.ts';

const options = { timeoutMs: 1 };

for (const [deprecated, standard, args] of [
  ['found', 'bootstrap', [options]],
  ['proveArchive', 'verifyArchive', ['127.0.0.1:1', options]],
  ['rights', 'permissions', [options]],
  ['enforceRights', 'enforcePermissions', [true, options]],
] as const) {
  test(`Cluster.${deprecated} calls ${standard} with its arguments and returns the result`, async t => {
    const cluster = administer({ servers: ['127.0.0.1:1'] });
    const method = t.mock.method(cluster, standard, async () => 'result');
    assert.equal(await Reflect.apply(cluster[deprecated], cluster, args), 'result');
    assert.deepEqual(method.mock.calls[0]!.arguments, args);
  });
}
