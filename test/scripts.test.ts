/** The repository's scripts print their usage, and report invalid options. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { run } from './support/child.ts';
import { ROOT } from './support/paths.ts';

const SCRIPTS = [['bench'], ['chaos'], ['operations'], ['search'], ['sim'], ['soak'], ['test', 'unit']] as const;

for (const [name, ...words] of SCRIPTS) {
  const script = path.join(ROOT, `dist/scripts/${name}.js`);

  test(`${name} prints its help and rejects unknown options`, async t => {
    const help = await run(t, process.execPath, [script, ...words, '--help']);
    assert.deepEqual({ code: help.code, stderr: help.stderr }, { code: 0, stderr: '' });
    assert.match(help.stdout, /^npm (run|test)/);
    const wrong = await run(t, process.execPath, [script, ...words, '--frobnicate']);
    assert.deepEqual({ code: wrong.code, stdout: wrong.stdout }, { code: 2, stdout: '' });
    assert.equal(wrong.stderr, `unknown option --frobnicate\n\n${help.stdout}`);
  });
}
