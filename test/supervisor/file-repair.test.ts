/** `exec` and `move` when replicated files are broken or cannot be replicated. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { MAX_FILE_BYTES } from '../../src/supervisor/files/disk.ts';
import { fullTest } from '../support/gate.ts';
import { until } from '../support/wait.ts';
import { GLOBS } from './file-trees.ts';
import { IDLE, Machine } from './files-machine.ts';

const APPLICATION = ['-e', `console.log('loaded', JSON.parse(fs.readFileSync('data/settings'))); ${IDLE}`];

test('exec repairs a file that keeps the application from starting', async t => {
  const machine = await Machine.create(t);
  machine.write('data/settings', 'typo');
  await machine.start(APPLICATION).line(/failures=3/);
  const { code, stderr } = await machine.exec("fs.writeFileSync('data/settings', '1')");
  assert.equal(code, 0, stderr);
  await machine.supervisor.line(/^loaded 1$/);
});

fullTest('exec --repair and move on two machines', async t => {
  const [a, b] = [await Machine.create(t), await Machine.create(t)];
  a.write('data/settings', 'typo');
  for (const machine of [a, b]) machine.start(APPLICATION, ['--join', `${a.address},${b.address}`, ...GLOBS]);

  await t.test('--repair gives any program the current files, and commits its changes before the start', async () => {
    for (const machine of [a, b]) await machine.supervisor.line(/failures=4/, 120_000);
    b.write('data/settings', 'outdated');
    const { code, stderr } = await b.command('exec', '--repair', '--', 'sed', '-i', 's/typo/2/', 'data/settings');
    assert.equal(code, 0, stderr);
    assert.equal(await b.stored('data/settings'), '2');
    await b.supervisor.line(/^loaded 2$/);
  });

  await t.test('--repair does not run its command while the application runs elsewhere', async () => {
    const { code, stdout, stderr } = await a.command('exec', '--repair', '--', 'echo', 'ran');
    assert.deepEqual([code, stdout], [1, '']);
    assert.match(stderr, /cannot repair the files here/);
  });

  await t.test('a change is committed within 5 s beside a busy log', async () => {
    const timer = setInterval(() => fs.appendFileSync(b.at('data/log'), 'line\n'), 1);
    t.after(() => clearInterval(timer));
    for (const text of ['3', '4']) {
      b.write('data/settings', text);
      await until(async () => (await b.stored('data/settings')) === text, 'the commit', 5000);
    }
    clearInterval(timer);
  });

  await t.test('move leaves files behind only with --force', async () => {
    b.write('data/git/HEAD', '');
    b.write('data/git/objects/pack', Buffer.alloc(MAX_FILE_BYTES + 1));
    await b.shows(/files cannot be replicated: \S*data\/git \(objects\/pack is too large/);
    const { code, stderr } = await a.command('move', '-s', a.address, a.address);
    assert.equal(code, 1);
    assert.match(stderr, /could leave files behind.*data\/git.*--force/s);
    assert.equal((await a.command('move', '-s', a.address, '--force', a.address)).code, 0);
  });
});
