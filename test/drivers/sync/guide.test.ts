/** The program in docs/guides/synchronous-driver.md works as printed. */

import assert from 'node:assert/strict';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Child } from '../../support/child.ts';
import { ROOT } from '../../support/paths.ts';
import { freePorts } from '../../support/ports.ts';
import { blocksOf } from '../../support/docs/readme.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const DEADLINE_MS = 60_000;

test("three instances of the guide's example share one database", async t => {
  const { text } = blocksOf('docs/guides/synchronous-driver.md', ROOT).find(block =>
    block.text.startsWith('// app.mjs\n'),
  )!;
  // Inside `dist`, so that the package name resolves to this package.
  const file = path.join(ROOT, 'dist/programs/app.mjs');
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text.replace('listen(8080)', 'listen(process.env.PORT)'));
  t.after(() => rmSync(file));
  const port = await freePorts(6);
  const addresses = [0, 1, 2].map(i => `127.0.0.1:${port + i}`);
  const children = addresses.map((address, i) => {
    const env = { ...process.env, DQLITE_ADDRESS: address, DQLITE_JOIN: addresses.join(), PORT: `${port + 3 + i}` };
    return new Child(t, process.execPath, [file], { cwd: temporaryDirectory(t), env });
  });
  for (const i of [0, 1, 2]) {
    let seat = '';
    const ask = async (): Promise<boolean> => {
      const answer = await fetch(`http://127.0.0.1:${port + 3 + i}/Ada`).catch(() => undefined);
      seat = (await answer?.text()) ?? '';
      return answer !== undefined;
    };
    await until(ask, `instance ${i} answers`, DEADLINE_MS);
    assert.equal(seat, `${i + 1}\n`, children[i]!.stderr);
  }
});
