/** Runs the step-by-step scripts in `test/core/raft/scenarios/*.txt`. `npm run rewrite` updates their expected output. */

import { readdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { ROOT } from '../../support/paths.ts';
import { playTranscript } from '../../support/cli/transcript.ts';
import { Scenario } from './scenario.ts';

const FOLDER = 'test/core/raft/scenarios';

for (const file of readdirSync(path.join(ROOT, FOLDER)).sort()) {
  test(`the Raft core produces the transcript in ${file}`, async () => {
    const scenario = new Scenario();
    await playTranscript(`${FOLDER}/${file}`, input => Promise.resolve(scenario.run(input)));
  });
}
