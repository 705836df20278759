import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { run } from '../../support/child.ts';

test('a node that crashes fails the test that started it, with the cause', async t => {
  const args = ['--test-reporter=tap', fileURLToPath(new URL('crashing-tests.js', import.meta.url))];
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const { stdout, stderr } = await run(t, process.execPath, args, { env, mayCrash: true, deadlineMs: 120_000 });
  const results = stdout.split('# Subtest: ').slice(1);
  assert.equal(results.length, 6, stdout + stderr);
  for (const result of results)
    assert.match(result, /\nnot ok .*(crashed|gave up): .*(planted bug|thread was terminated)/s);
  assert.match(stderr, /later cleanup has run/);
});

test('a crash fails the process if its test database is never closed', async t => {
  const source = `
    import { Replica } from '${new URL('../../../src/core/replica/index.js', import.meta.url).href}';
    import { createTestDatabase } from '${new URL('../../../src/node/testing/index.js', import.meta.url).href}';
    await createTestDatabase();
    const keepAlive = setInterval(() => {}, 1000);
    Replica.prototype.guardedStep = function () {
      this.fail(new TypeError('planted bug'));
      clearInterval(keepAlive);
    };`;
  const { code, stderr } = await run(t, process.execPath, ['--input-type=module', '-e', source], { mayCrash: true });
  assert.match(stderr, /level=fatal .*planted bug/);
  assert.equal(code, 1);
});
