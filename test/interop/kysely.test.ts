/** The dialect for Kysely with each version of Kysely that it supports. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { Node } from '../../src/node/index.ts';
import { run } from '../support/child.ts';
import { projectWith } from '../support/builds/packages.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const PROGRAM = 'kysely-dialect.mjs';

for (const installed of ['kysely', 'kysely-next']) {
  void test(`DqliteDialect on ${installed}`, async t => {
    const node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) });
    t.after(() => node.close());
    const project = projectWith(t, { kysely: installed }, [PROGRAM]);
    const program = [path.join(project, PROGRAM), node.address];
    const { code, stderr } = await run(t, process.execPath, program, { cwd: project, deadlineMs: 60_000 });
    assert.equal(code, 0, stderr);
  });
}
