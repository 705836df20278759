/** `npm run demo`, the first thing that users run (from a fresh clone in `.ci/run`), and the next steps that it suggests. */

import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Child, run } from '../support/child.ts';
import { commandsOf } from '../support/docs/readme.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { canListen, freePort, freePorts } from '../support/ports.ts';
import { serve } from '../support/cluster/serve.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { playTranscript } from '../support/cli/transcript.ts';
import { until } from '../support/wait.ts';

const RUN_MS = 60_000;

/** Normalizes what varies between runs: the ports, the directory, the leader and the durations. */
function withoutAccidents(output: string, port: number): string {
  return output
    .replaceAll(String(port), '<port>')
    .replaceAll(String(port + 1), '<port + 1>')
    .replaceAll(String(port + 2), '<port + 2>')
    .replaceAll(/\S*dqlite-demo-\w+/g, '<folder>')
    .replaceAll(/http:\/\/127\.0\.0\.1:\d+/g, 'http://127.0.0.1:<http>')
    .replaceAll(/^Node [23] is the new leader/gm, 'Node <2 or 3> is the new leader')
    .replaceAll(/acknowledged writes: \d+ms/g, 'acknowledged writes: <time>')
    .replaceAll(
      /^Rows acknowledged: \d+; found: \d+; lost: 0\..*$/gm,
      'Rows acknowledged: <some>; found: <some>; lost: 0.',
    );
}

test('demo --once runs and exits; demo serves until Ctrl-C, and its suggested commands work', async t => {
  await playTranscript('test/cli/demo.txt', async ([line]) => {
    const port = await freePorts(3);
    if (line === 'demo --once') {
      const { code, stdout, stderr } = await run(
        t,
        process.execPath,
        [MAIN, 'demo', '--once', '--port', String(port)],
        { deadlineMs: RUN_MS },
      );
      assert.equal(code, 0, stdout + stderr);
      assertGone(stdout);
      assert.ok(await canListen(port));
      return withoutAccidents(stdout, port);
    }
    const { DISPLAY: _display, WAYLAND_DISPLAY: _wayland, ...env } = process.env;
    const child = new Child(t, process.execPath, [MAIN, 'demo', '--port', String(port)], { env });
    await child.line(/^Press Ctrl-C to stop/, RUN_MS);
    await tryProgram(t, child.stdout);
    await tryUndo(t, child.stdout);
    child.signal('SIGINT');
    assert.deepEqual(await child.end(), { code: 0, signal: null });
    assertGone(child.stdout);
    return withoutAccidents(child.stdout, port);
  });
});

function assertGone(stdout: string): void {
  const folder = /their data in (\S+):$/m.exec(stdout)?.[1];
  assert.ok(folder !== undefined, stdout);
  assert.ok(!existsSync(folder), `${folder} is removed`);
}

/** Deletes rows and restores them with the commands that the demo prints. */
async function tryUndo(scope: Scope, stdout: string): Promise<void> {
  const text = [...stdout.matchAll(/^ {2}npx dqlite-node (undo .*?|.*"DELETE .*")(?: {2}.*)?$/gm)].map(
    match => match[1],
  );
  const [remove, find, undo] = commandsOf({ where: 'demo', language: 'sh', text: text.join('\n') });
  const succeed = async (args: readonly string[]): Promise<string> => {
    const finished = await run(scope, process.execPath, [MAIN, ...args]);
    assert.equal(finished.code, 0, finished.stderr);
    return finished.stdout;
  };
  await succeed(remove!);
  const entry = /--to (\d+) is the state before entry/.exec(await succeed(find!))![1]!;
  await succeed(undo!.map(word => word.replace('ENTRY', entry)));
  assert.equal(await succeed([...remove!.slice(0, -1), 'SELECT count(*) > 0 FROM visit']), '1\n');
}

/** Runs the program that the demo prints, verbatim. */
async function tryProgram(scope: Scope, stdout: string): Promise<void> {
  const program = /or from a program:\n\n([\s\S]*?)\n\n/.exec(stdout)?.[1];
  assert.ok(program !== undefined, stdout);
  const folder = temporaryDirectory(scope);
  mkdirSync(path.join(folder, 'node_modules'));
  symlinkSync(ROOT, path.join(folder, 'node_modules/dqlite-node'));
  const file = path.join(folder, 'tried.mjs');
  writeFileSync(file, program);
  const { code, stdout: printed, stderr } = await run(scope, process.execPath, [file]);
  assert.equal(code, 0, stderr);
  assert.match(printed, /name: 'Neptune',\s+discovered: 1846,\s+radius_km: 24622,\s+moons: 16/);
}

test("the demo opens a node's console if a display is available", { skip: process.platform !== 'linux' }, async t => {
  const folder = temporaryDirectory(t);
  const opened = path.join(folder, 'opened');
  writeFileSync(
    path.join(folder, 'xdg-open'),
    `#!/bin/sh\necho "$1" > ${opened}.part && mv ${opened}.part ${opened}\n`,
    {
      mode: 0o755,
    },
  );
  const { SSH_CONNECTION: _ssh, ...given } = process.env;
  const env = { ...given, DISPLAY: ':0', PATH: `${folder}:${given['PATH']}` };
  const child = new Child(t, process.execPath, [MAIN, 'demo', '--port', String(await freePorts(3))], { env });
  await child.line(/^The leader, node 1, will be killed in 8s/, RUN_MS);
  await until(() => existsSync(opened), 'the page was opened');
  const url = readFileSync(opened, 'utf8').trim();
  assert.ok(child.stdout.includes(`Watch them in a browser: ${url}\n`), url);
  const page = await fetch(url, { headers: { accept: 'text/html' } });
  assert.match(await page.text(), /<title>dqlite-node/);
  child.signal('SIGINT');
  assert.deepEqual(await child.end(), { code: 0, signal: null });
  assertGone(child.stdout);
});

test('the demo fails with a hint if its port is in use', async t => {
  const port = await freePort();
  const other = await serve(t, { directory: temporaryDirectory(t), address: `127.0.0.1:${port}` });
  const { code, stdout, stderr } = await run(t, process.execPath, [MAIN, 'demo', '--once', '--port', String(port)]);
  assert.equal(code, 1);
  assert.equal(stdout, '');
  assert.match(stderr, new RegExp(`^dqlite-node: cannot listen on 127\\.0\\.0\\.1:${port}: .*\\n {2}hint: `));
  await other.stop();
});
