/** Vitest and Jest are tested in `test/interop/test-runners.test.ts`. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { run } from '../support/child.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const PROGRAM = fileURLToPath(new URL('fake-timers-process.js', import.meta.url));

for (const when of ['before', 'after']) {
  test(`clients and nodes work under fake timers that are installed ${when} the package loads`, async t => {
    const args = [PROGRAM, temporaryDirectory(t), when];
    const { code, stdout, stderr } = await run(t, process.execPath, args, { deadlineMs: 120_000 });
    assert.deepEqual([code, stdout], [0, 'done\n'], stderr);
  });
}
