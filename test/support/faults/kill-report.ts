/** Checks the results of killing a node repeatedly. */

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { FIRST_SEED } from '../seeds.ts';
import { median } from '../median.ts';
import { killOverAndOver } from './kill-cycle.ts';
import { temporaryDirectory } from '../temporary.ts';

/** The target startup time. On a busy machine, the target is a multiple of the startup time with an empty directory. */
const TYPICAL_START_MS = 1000;
const TYPICAL_TIMES = 4;
/** How many times longer a single start may take. */
const LONGEST_TIMES = 3;

export async function testKills(t: TestContext, kills: number): Promise<void> {
  const seed = FIRST_SEED;
  t.diagnostic(`SEED=${seed}`);
  const report = await killOverAndOver(t, { directory: temporaryDirectory(t), kills, seed });
  const { startMs, emptyStartMs, acknowledged, refused, doubtful, found, inSnapshot, rows } = report;
  const [, ...restartMs] = startMs;
  const emptyMs = median(emptyStartMs);
  const typicalMs = median(restartMs);
  t.diagnostic(
    `start to ready: median ${Math.round(typicalMs)} ms, longest ${Math.round(Math.max(...startMs))} ms; ` +
      `${acknowledged} transactions acknowledged, ${refused} refused, ${doubtful} in doubt, ${found} of them committed; ` +
      `${inSnapshot} kills in a snapshot; ${rows} rows`,
  );
  assert.ok(acknowledged >= kills * 200);
  assert.ok(doubtful > 0, 'the kills interrupted something');
  assert.ok(inSnapshot > 0, 'at least one kill fell into a snapshot');
  const all = `starts took ${startMs.map(Math.round).join(', ')} ms, empty ones ${Math.round(emptyMs)} ms`;
  const limitMs = Math.max(TYPICAL_START_MS, TYPICAL_TIMES * emptyMs);
  assert.ok(typicalMs < limitMs && Math.max(...restartMs) < LONGEST_TIMES * limitMs, all);
}
