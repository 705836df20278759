/** The stop at exit, which `embed` and the synchronous driver share. */

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { describe, test, type TestContext } from 'node:test';
import { Child } from '../../support/child.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { hasOpenSegment } from '../embed/application.ts';
import { APPLICATIONS, moduleArguments, singleNodeVariables, start, type Variables } from './ways.ts';

const AS_PROCESS_1 = [[], ['--user', '--map-root-user']]
  .map(user => ['unshare', ...user, '--pid', '--fork', '--kill-child', '--mount-proc'])
  .find(([program, ...args]) => spawnSync(program!, [...args, 'true']).status === 0);
const skip = process.platform === 'win32';

function run(t: TestContext, variables: Variables, source: string, cwd = temporaryDirectory(t), prefix: string[] = []) {
  const [program, ...args] = [...prefix, process.execPath, ...moduleArguments(source)];
  return new Child(t, program!, args, { cwd, env: { ...process.env, ...variables }, mayCrash: prefix.length > 0 });
}

/** Runs an application that exits while its node's thread waits for data in a pipe, as it would on a hung disk. */
async function exitWithHungNode(t: TestContext, startNode: string, prefix: string[]): Promise<Child> {
  const folder = temporaryDirectory(t);
  execFileSync('mkfifo', [path.join(folder, 'fifo')]);
  writeFileSync(
    path.join(folder, 'hang.cjs'),
    `if (require('node:worker_threads').threadId === 1) {
      const channel = new BroadcastChannel('hang');
      channel.unref();
      channel.onmessage = () => require('node:fs').readFileSync('fifo');
    }`,
  );
  const source = `import { openSync } from 'node:fs';
    import { syncBuiltinESMExports } from 'node:module';
    import threads from 'node:worker_threads';
    threads.Worker = class extends threads.Worker {
      constructor(url, options) { super(url, { ...options, execArgv: ['--require', process.cwd() + '/hang.cjs'] }); }
    };
    syncBuiltinESMExports();
    ${startNode}
    new BroadcastChannel('hang').postMessage(null);
    // This returns once the node's thread has opened the pipe.
    openSync('fifo', 'w');
    process.exit(3);`;
  return run(t, await singleNodeVariables(t), source, folder, prefix);
}

for (const [way, startNode] of Object.entries(APPLICATIONS)) {
  describe(way, { skip }, () => {
    test('the node closes after the exit handlers, even if a library has restored process.emit', async t => {
      const variables = await singleNodeVariables(t);
      // The package signal-exit saves and restores the function like this.
      const source = `import fs from 'node:fs'; const { emit } = process; ${startNode} process.emit = emit;
        process.on('exit', () => fs.writeSync(1, fs.readdirSync(process.env.DQLITE_DIRECTORY).join()));
        setImmediate(() => process.exit(3));`;
      const app = run(t, variables, source);
      assert.equal((await app.end()).code, 3);
      assert.match(app.stdout, /open-/);
      assert.ok(!hasOpenSegment(variables['DQLITE_DIRECTORY']!));
    });

    test('the node closes if an exit handler calls process.exit', async t => {
      const variables = await singleNodeVariables(t);
      const app = run(t, variables, `${startNode} process.on('exit', () => process.exit(4)); process.exit(3);`);
      assert.equal((await app.end()).code, 4);
      assert.ok(!hasOpenSegment(variables['DQLITE_DIRECTORY']!));
    });

    test('the process keeps its exit code if the archive never responds', async t => {
      const variables = await singleNodeVariables(t);
      assert.equal((await run(t, variables, `${startNode} process.exit();`).end()).code, 0);
      const silent = net.createServer(socket => socket.on('error', () => {}).resume()).listen(0, '127.0.0.1');
      t.after(() => silent.close());
      const hasRequest = once(silent, 'connection');
      await once(silent, 'listening');
      const app = start(t, way as keyof typeof APPLICATIONS, {
        ...variables,
        DQLITE_ARCHIVE: 's3://bucket',
        DQLITE_S3_ENDPOINT: `http://127.0.0.1:${(silent.address() as net.AddressInfo).port}`,
        AWS_ACCESS_KEY_ID: 'id',
        AWS_SECRET_ACCESS_KEY: 'secret',
      });
      await Promise.all([app.line(/^ready/), hasRequest]);
      app.signal('SIGTERM');
      assert.deepEqual(await app.end(), { code: 0, signal: null });
    });
  });
}

// Each of these waits for the 10 s limit.
describe('a hung node', { skip, concurrency: true }, () => {
  for (const [way, startNode] of Object.entries(APPLICATIONS)) {
    test(`${way} ends the process`, async t => {
      const app = await exitWithHungNode(t, startNode, []);
      await app.line(/killing the process, because its node did not close/, 60_000);
      assert.equal((await app.end()).signal, 'SIGKILL');
    });

    test(
      `${way} also ends process 1, which cannot send itself SIGKILL`,
      { skip: AS_PROCESS_1 === undefined },
      async t => {
        const app = await exitWithHungNode(t, startNode, [
          'sh',
          '-c',
          'ulimit -c 0; exec "$@"',
          'sh',
          ...AS_PROCESS_1!,
        ]);
        await app.line(/killing the process/, 60_000);
        assert.notEqual((await app.end()).code, 0);
      },
    );
  }
});
