/** The adapter for Prisma on three nodes, with the leader killed in the middle of a transaction. */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { Child, run } from '../support/child.ts';
import { ServedCluster } from '../support/cluster/cluster.ts';
import { CNode, needPrograms } from '../support/cluster/peers.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { CLIENTS, OLDEST_PRISMA, PRISMA, projectWith, runPrismaGenerate } from '../support/builds/packages.ts';

const DEADLINE_MS = 120_000;
const PROGRAM = 'prisma-adapter.mjs';
const OPTIMISTIC = 'prisma-optimistic.mjs';

async function useAdapter(t: TestContext, installed: string): Promise<void> {
  const project = projectWith(t, { '@prisma': installed }, [PROGRAM, OPTIMISTIC, 'prisma-work.mjs', 'pause.mjs']);
  const schema = path.join(project, 'schema.prisma');
  const text = readFileSync(path.join(CLIENTS, 'schema.prisma'), 'utf8');
  writeFileSync(schema, text.replace('provider = "prisma-client-js"', '$&\n  output = "generated"'));
  await runPrismaGenerate(t, project, installed);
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
}

for (const installed of [OLDEST_PRISMA, PRISMA]) {
  void test(`the Prisma adapter works with a generated client and survives a killed leader, with ${installed}`, t =>
    useAdapter(t, installed));
}
