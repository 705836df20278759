/** examples/opentelemetry, with OpenTelemetry itself. */

import assert from 'node:assert/strict';
import { copyFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Node } from '../../src/node/index.ts';
import { run } from '../support/child.ts';
import { projectWith } from '../support/builds/packages.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

test('spans have the correct parents, names and SQL text', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const node = await Node.start({ address, directory: temporaryDirectory(t) });
  t.after(() => node.close());
  const project = projectWith(t, { '@opentelemetry': '@opentelemetry' }, ['traces.mjs']);
  copyFileSync(path.join(ROOT, 'examples/opentelemetry/traces.mjs'), path.join(project, 'database.mjs'));
  const { stdout, stderr } = await run(t, process.execPath, [path.join(project, 'traces.mjs'), address]);
  assert.equal(stderr, '');
  assert.deepEqual(JSON.parse(stdout), [
    ['CONNECT spans.db', null, false, null],
    ['CREATE seat', 'request', false, 'CREATE TABLE seat (number INTEGER PRIMARY KEY)'],
    ['INSERT seat', 'TRANSACTION spans.db', false, 'INSERT INTO seat VALUES (?)'],
    ['SELECT seat', 'step', false, 'SELECT * FROM seat'],
    ['step', 'request', false, null],
    ['TRANSACTION spans.db', 'request', false, null],
    ['INSERT seat', 'request', true, 'INSERT INTO seat VALUES (?)'],
    ['request', null, false, null],
  ]);
});
