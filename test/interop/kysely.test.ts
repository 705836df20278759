/** The dialect for Kysely with each version of Kysely that it supports. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { Node } from '../../src/node/index.ts';
import { run } from '../support/child.ts';
import { projectWith } from '../support/builds/packages.ts';
import { CNode, needPrograms } from '../support/cluster/peers.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const PROGRAM = 'kysely-dialect.mjs';
const OPTIMISTIC = 'kysely-optimistic.mjs';

for (const installed of ['kysely-oldest', 'kysely', 'kysely-next']) {
  void test(`DqliteDialect works with ${installed}`, async t => {
    const node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) });
    t.after(() => node.close());
    const project = projectWith(t, { kysely: installed }, [PROGRAM, OPTIMISTIC]);
    const passes = async (name: string, ...args: string[]): Promise<void> => {
      const program = [path.join(project, name), ...args];
      const { code, stderr } = await run(t, process.execPath, program, { cwd: project, deadlineMs: 60_000 });
      assert.equal(code, 0, stderr);
    };
    await passes(PROGRAM, node.address);
    await passes(OPTIMISTIC, 'optimistic', node.address);
    needPrograms('dqlite-demo');
    const cNode = await CNode.start(t, temporaryDirectory(t), `127.0.0.1:${await freePort()}`);
    await passes(OPTIMISTIC, 'locked', cNode.address);
  });
}
