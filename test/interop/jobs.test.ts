/** Jobs through Drizzle 1.0 and Prisma. `test/drivers/jobs` covers the client, Drizzle 0.x and Kysely. */

import assert from 'node:assert/strict';
import { symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { Node } from '../../src/node/index.ts';
import { OLDEST_PRISMA, PRISMA, projectWith, runPrismaGenerate } from '../support/builds/packages.ts';
import { run } from '../support/child.ts';
import { gateTestIf } from '../support/gate.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const PRISMA_SCHEMA = `generator client {\n provider = "prisma-client-js"\n output = "generated"\n}
datasource db {\n provider = "sqlite"\n}
model User {\n id Int @id\n}`;

for (const [orm, installed, isInGate] of [
  ['drizzle', 'drizzle-orm-next', true],
  ['prisma', PRISMA, true],
  ['prisma', OLDEST_PRISMA, false],
] as const) {
  gateTestIf(isInGate)(`jobs are added and completed in the transactions of ${installed}`, async t => {
    await using node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) });
    const cwd = projectWith(t, { [orm === 'prisma' ? '@prisma' : 'drizzle-orm']: installed }, ['jobs.mjs']);
    symlinkSync(path.join(ROOT, 'node_modules/croner'), path.join(cwd, 'node_modules/croner'));
    if (orm === 'prisma') {
      writeFileSync(path.join(cwd, 'schema.prisma'), PRISMA_SCHEMA);
      await runPrismaGenerate(t, cwd, installed);
    }
    const { code, stderr } = await run(t, process.execPath, ['jobs.mjs', orm, node.address], {
      cwd,
      deadlineMs: 120_000,
    });
    assert.equal(code, 0, stderr);
  });
}
