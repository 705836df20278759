/** The adapter for Prisma on three nodes, with the leader killed in the middle of a transaction. */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Child, run } from '../support/child.ts';
import { ServedCluster } from '../support/cluster/cluster.ts';
import { CNode, needPrograms } from '../support/cluster/peers.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { CLIENTS, projectWith } from '../support/builds/packages.ts';

const DEADLINE_MS = 120_000;
const PROGRAM = 'prisma-adapter.mjs';
const OPTIMISTIC = 'prisma-optimistic.mjs';

void test('the Prisma adapter works with a generated client and survives a killed leader', async t => {
  const project = projectWith(t, { '@prisma': '@prisma' }, [PROGRAM, OPTIMISTIC, 'prisma-work.mjs', 'pause.mjs']);
  const schema = path.join(project, 'schema.prisma');
  const text = readFileSync(path.join(CLIENTS, 'schema.prisma'), 'utf8');
  writeFileSync(schema, text.replace('provider = "prisma-client-js"', '$&\n  output = "generated"'));
  const generate = [path.join(CLIENTS, 'node_modules/prisma/build/index.js'), 'generate', '--schema', schema];
  const generated = await run(t, process.execPath, generate, { cwd: project, deadlineMs: DEADLINE_MS });
  assert.equal(generated.code, 0, generated.stderr);
  const cluster = await ServedCluster.start(t, 3);
  const runOptimistic = async (...args: string[]): Promise<void> => {
    const command = [path.join(project, OPTIMISTIC), ...args];
    const { code, stderr } = await run(t, process.execPath, command, { cwd: project, deadlineMs: DEADLINE_MS });
    assert.equal(code, 0, stderr);
  };
  await t.test('optimistic transactions fail with P2034 after a conflict', () =>
    runOptimistic('optimistic', ...cluster.servers),
  );
  await t.test('on C dqlite, optimistic Prisma transactions fall back to taking the write lock', async subtest => {
    needPrograms('dqlite-demo');
    const node = await CNode.start(subtest, temporaryDirectory(subtest), `127.0.0.1:${await freePort()}`);
    await runOptimistic('locked', node.address);
  });
  const program = new Child(t, process.execPath, [path.join(project, PROGRAM), ...cluster.servers], { cwd: project });
  await program.line(/^in a transaction$/, DEADLINE_MS);
  await (await cluster.leader()).server.kill();
  program.input('go on\n');
  assert.equal((await program.end(DEADLINE_MS)).code, 0, program.stderr);
});
