/** What a start loads, and where it keeps compiled code. */

import assert from 'node:assert/strict';
import { chownSync, existsSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import nodeModule from 'node:module';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { modulesIn } from '../support/builds/bundle.ts';
import { Child, run } from '../support/child.ts';
import { install } from '../support/install.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const withCache = { skip: !('flushCompileCache' in nodeModule) && 'this Node.js has no compile cache' };
const ENV = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/COMPILE_CACHE|V8_COVERAGE/.test(name)));
/** A node loads more files than this. */
const MANY = 30;

const entries = (cache: string): number => (existsSync(cache) ? readdirSync(cache, { recursive: true }).length : 0);

async function killWhenReady(child: Child): Promise<string> {
  const line = await child.line(/^ready /);
  child.signal('SIGKILL');
  await child.end();
  return line;
}

test('the SQL shell does not load the server modules', async t => {
  const hook = `import { writeSync } from 'node:fs';
    export function load(url, context, next) { writeSync(2, url + '\\n'); return next(url, context); }`;
  const asUrl = (source: string): string => `data:text/javascript,${encodeURIComponent(source)}`;
  const register = asUrl(`import { register } from 'node:module'; register(${JSON.stringify(asUrl(hook))});`);
  const { code, stderr } = await run(t, process.execPath, ['--import', register, MAIN, 'sql', '--help']);
  assert.equal(code, 0, stderr);
  const modules = stderr.match(/^file:.*/gm)!.flatMap(url => modulesIn(new URL(url)));
  assert.ok(modules.includes('cli/shell/shell.js'));
  assert.deepEqual(
    modules.filter(name => /^(?:core\/(?:engine|raft)|recovery\/archive)\/|^core\/sqlite\/sqlite/.test(name)),
    [],
  );
});

test('serve writes the compile cache even if it is killed, and starts from it', withCache, async t => {
  const { root, main, cache } = install(t);
  const args = [main, 'serve', '--address', `127.0.0.1:${await freePort()}`, '--dir', path.join(root, 'data')];
  await killWhenReady(new Child(t, process.execPath, args, { env: ENV }));
  assert.ok(entries(cache) > MANY, `${entries(cache)} entries`);
  await killWhenReady(new Child(t, process.execPath, args, { env: ENV }));
});

test("an embedded node uses the compile cache without changing the application's settings", withCache, async t => {
  const { root, cache } = install(t);
  const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(root, 'data') };
  const application = path.join(root, 'application.mjs');
  writeFileSync(
    application,
    `import { getCompileCacheDir } from 'node:module';
    import { Node } from '${pathToFileURL(path.join(root, 'dist/lib/node/index.js')).href}';
    await Node.start(${JSON.stringify(options)});
    console.log('ready', String(getCompileCacheDir()), String(process.env.NODE_COMPILE_CACHE));
    process.stdin.resume();`,
  );
  const line = await killWhenReady(new Child(t, process.execPath, [application], { env: ENV }));
  assert.equal(line, 'ready undefined undefined');
  assert.ok(entries(cache) > MANY, `${entries(cache)} entries`);
});

test(
  'commands honor the Node.js compile cache variables, and work if the cache is not writable',
  withCache,
  async t => {
    const { root, main, cache } = install(t);
    const start = async (env: NodeJS.ProcessEnv): Promise<void> => {
      const { code, stderr } = await run(t, process.execPath, [main, '--version'], { env: { ...ENV, ...env } });
      assert.deepEqual({ code, stderr }, { code: 0, stderr: '' });
    };
    const chosen = path.join(root, 'chosen');
    await start({ NODE_DISABLE_COMPILE_CACHE: '1' });
    await start({ NODE_COMPILE_CACHE: chosen });
    assert.equal(existsSync(cache), false);
    assert.ok(entries(chosen) > 1);

    writeFileSync(cache, 'not a directory');
    await start({});
    rmSync(cache);

    if (process.geteuid?.() !== 0) return;
    chownSync(path.dirname(cache), 1, 1);
    await start({});
    assert.equal(existsSync(cache), false, "root wrote into another user's package");
  },
);

test(
  'serving commands size the thread pool only for themselves, unless that is too late or the user has',
  { skip: process.platform !== 'linux' },
  async t => {
    const probe = path.join(temporaryDirectory(t), 'probe.cjs');
    writeFileSync(
      probe,
      `if (process.env.STARTS_POOL) require('node:fs').access('.', () => {});
    process.on('exit', () => {
      if (process.env.LATE_SIZE) process.env.UV_THREADPOOL_SIZE = process.env.LATE_SIZE;
      const permits = require(${JSON.stringify(path.join(ROOT, 'dist/src/base/host/thread-pool.js'))}).processReadPermits();
      let count = 0;
      while (permits.tryTake()) count++;
      console.log('permits', count, process.env.UV_THREADPOOL_SIZE);
    });`,
    );
    for (const [command, env, expected] of [
      ['run', {}, '16 undefined'],
      ['serve', { UV_THREADPOOL_SIZE: '10' }, '6 10'],
      ['serve', { STARTS_POOL: '1' }, '2 undefined'],
      ['sql', { LATE_SIZE: '64' }, '2 64'],
    ] as const) {
      const args = ['--require', probe, MAIN, command, '--help'];
      const { stdout } = await run(t, process.execPath, args, {
        env: { ...ENV, UV_THREADPOOL_SIZE: undefined, ...env },
      });
      assert.equal(/^permits (.*)$/m.exec(stdout)?.[1], expected);
    }
  },
);

test(
  'serving commands keep the default thread pool under a memory ulimit',
  { skip: process.platform !== 'linux' },
  async t => {
    const probe = path.join(temporaryDirectory(t), 'probe.cjs');
    writeFileSync(
      probe,
      `process.on('exit', () => console.log('size', require('node:worker_threads').getEnvironmentData('dqlite-node:thread-pool-size')));`,
    );
    const command = [process.execPath, '--require', probe, MAIN, 'serve', '--help'];
    for (const flag of ['-d', '-v']) {
      const args = ['-c', `ulimit ${flag} ${2 ** 30} && exec "$@"`, 'sh', ...command];
      const { stdout } = await run(t, '/bin/sh', args, { env: { ...ENV, UV_THREADPOOL_SIZE: undefined } });
      assert.equal(/^size (.*)$/m.exec(stdout)?.[1], 'undefined');
    }
  },
);
