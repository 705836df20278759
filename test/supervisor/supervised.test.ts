/** What a supervisor reports about its files and its instance (design rules, "Proof of replication"). */

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { FileCatalog } from '../../src/supervisor/catalog.ts';
import { TEMP_PREFIX } from '../../src/supervisor/copies/copy-record.ts';
import { MachineTable } from '../../src/supervisor/machines.ts';
import { PublishedFile } from '../../src/supervisor/copies/published-file.ts';
import { Node } from '../../src/node/index.ts';
import { HookReports } from '../../src/supervisor/evidence.ts';
import { importFiles, ReplicationCheck, ReplicatedFiles, SupervisedFiles } from '../../src/supervisor/index.ts';
import { Child } from '../support/child.ts';
import { freePort, freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { fileWith, valuesIn } from './machine.ts';

const WAIT_MS = 120_000;

/** One node stands for the cluster. */
async function start(t: TestContext) {
  const root = fs.realpathSync(temporaryDirectory(t));
  const port = await freePorts(3);
  const address = `127.0.0.1:${port}`;
  const node = await Node.start({ address, directory: path.join(root, 'node') });
  const fileOf = (i: number): string => path.join(root, `${i}/app.db`);
  const optionsOf = (i: number) => ({
    files: new ReplicatedFiles([fileOf(i)]),
    node: { address: `127.0.0.1:${port + i}`, directory: path.join(root, `state-${i}`), join: [address] },
    connect: (database: string) => node.connect(database),
    report: (_text: string): void => {},
  });
  const running: SupervisedFiles[] = [];
  const supervise = (
    i: number,
    application = 'app',
    findApplication?: () => Promise<string | undefined>,
  ): SupervisedFiles => {
    const hooks = {
      isMember: () => true,
      changed: () => {},
      onReady: () => {},
      ...(findApplication && { findApplication }),
    };
    const files = new SupervisedFiles({ ...optionsOf(i), ...hooks, application, maxAgeMs: 3_600_000 });
    running.push(files);
    void files.run();
    return files;
  };
  fs.mkdirSync(path.dirname(fileOf(0)));
  fs.writeFileSync(fileOf(0), fileWith('imported'));
  const close = async (): Promise<void> => {
    for (const files of running) await files.close();
    await node.close();
  };
  return { fileOf, optionsOf, supervise, [Symbol.asyncDispose]: close };
}

const reports = (files: SupervisedFiles, pattern: RegExp): Promise<unknown> =>
  until(
    () => pattern.test(files.concerns.map(({ severity, message }) => `${severity}: ${message}`).join()),
    String(pattern),
    WAIT_MS,
  );

test('a suspended application stays suspended after a supervisor restart, and other applications are unaffected', async t => {
  await using cluster = await start(t);
  const active = cluster.supervise(0);
  await reports(active, /^$/);
  const [standby, other] = [cluster.supervise(1), cluster.supervise(2, 'blog')];
  await reports(other, /^warning: the application "app" uses the database app\.db too/);
  active.onStarted();
  fs.writeFileSync(cluster.fileOf(0), fileWith('bypassed'));
  await active.onEnded();
  await reports(standby, /^obstacle: suspended by /);
  await active.close();
  const restarted = cluster.supervise(0);
  await until(() => !restarted.awaitsFirstImport, 'the files are checked', WAIT_MS);
  await reports(restarted, /^obstacle: suspended on all machines/);
  for (const files of [standby, other]) await files.beforeStart();
  assert.deepEqual([standby.concerns[0]!.severity, other.concerns[0]!.severity], ['obstacle', 'warning']);
  fs.rmSync(cluster.fileOf(0));
  await reports(standby, /^warning: the application "blog"/);
  assert.deepEqual(valuesIn(cluster.fileOf(0)), ['imported']);
});

test('a write to the original of an imported file is a problem, also after a restart, until the file is removed', async t => {
  await using cluster = await start(t);
  await importFiles(cluster.optionsOf(0));
  const directory = path.dirname(cluster.fileOf(0));
  const original = path.join(
    directory,
    fs.readdirSync(directory).find(name => name.includes('.imported-'))!,
  );
  const first = cluster.supervise(0);
  await reports(first, /^$/);
  fs.writeFileSync(original, fileWith('imported', 'late'));
  const problem = /^problem: \S+imported-\w{8} changed after the import.* Do not delete/;
  await reports(first, problem);
  await first.close();
  const restarted = cluster.supervise(0);
  await reports(restarted, problem);
  fs.rmSync(original);
  await reports(restarted, /^$/);
});

test('a changed file suspends the application even if the disk is too full to compare it', async t => {
  await using cluster = await start(t);
  const active = cluster.supervise(0);
  await reports(active, /^$/);
  active.onStarted();
  fs.writeFileSync(cluster.fileOf(0), fileWith('bypassed'));
  const mkdir = t.mock.method(fs, 'mkdirSync', () => assert.fail('ENOSPC'));
  await active.onEnded().finally(() => mkdir.mock.restore());
  await reports(active, /^obstacle: suspended on all machines: .* cannot be compared .*ENOSPC/);
});

test('a changed file is detected after a symbolic link in its path gets a new target', async t => {
  await using cluster = await start(t);
  const directory = path.dirname(cluster.fileOf(0));
  const deploy = (release: string): void => {
    fs.rmSync(directory, { recursive: true });
    fs.mkdirSync(directory + release);
    fs.symlinkSync(directory + release, directory);
  };
  deploy('a');
  fs.writeFileSync(cluster.fileOf(0), fileWith('imported'));
  const active = cluster.supervise(0);
  await reports(active, /^$/);
  deploy('b');
  await active.beforeStart();
  active.onStarted();
  fs.writeFileSync(cluster.fileOf(0), fileWith('bypassed'));
  await active.onEnded();
  assert.match(active.concerns[0]?.message ?? '', /^suspended on all machines/);

  // The suspension ends as soon as the file is removed, even if the link leads elsewhere and attempts are slow.
  deploy('c');
  const now = performance.now.bind(performance);
  const finds = t.mock.method(ReplicatedFiles.prototype, 'find').mock;
  t.mock.method(performance, 'now', () => now() + (finds.callCount() > 0 ? 10_000 : 0));
  await until(() => finds.callCount() > 0, 'an attempt', WAIT_MS);
  assert.match(active.concerns[0]?.message ?? '', /^suspended on all machines/);
  fs.rmSync(`${directory}b/app.db`);
  await reports(active, /^$/);
});

test('after a restart, a machine cannot run the application until an invalid database file is removed', async t => {
  await using cluster = await start(t);
  fs.rmSync(cluster.fileOf(0));
  await importFiles(cluster.optionsOf(0));
  fs.writeFileSync(cluster.fileOf(0), 'x'.repeat(5000));
  const restarted = cluster.supervise(0);
  await reports(restarted, /^obstacle: waiting for the database files: .*app\.db/);
  fs.rmSync(cluster.fileOf(0));
  await reports(restarted, /^$/);
});

test('a slow import that has failed is not repeated at once, unless the file changes', async t => {
  await using cluster = await start(t);
  await importFiles(cluster.optionsOf(0));
  const now = performance.now.bind(performance);
  const attempts = t.mock.method(PublishedFile.prototype, 'verify', async () => assert.fail('damaged')).mock;
  t.mock.method(performance, 'now', () => now() + 10_000 * attempts.callCount());
  fs.writeFileSync(cluster.fileOf(0), fileWith('other'));
  const restarted = cluster.supervise(0);
  await reports(restarted, /damaged/);
  const polls = t.mock.method(MachineTable.prototype, 'rows').mock;
  await until(() => polls.callCount() >= 3, 'three polls', WAIT_MS);
  assert.equal(attempts.callCount(), 1);
  fs.writeFileSync(cluster.fileOf(0), fileWith('repaired'));
  await until(() => attempts.callCount() === 2, 'another attempt', WAIT_MS);
});

for (const awaited of ['a leader', 'the old application']) {
  test(`the time that a failed import has waited for ${awaited} does not delay the next attempt`, async t => {
    await using cluster = await start(t);
    await importFiles(cluster.optionsOf(0));
    const now = performance.now.bind(performance);
    let waitedMs = 0;
    t.mock.method(performance, 'now', () => now() + waitedMs);
    const wait = async (): Promise<string | undefined> =>
      waitedMs < 20_000 ? ((waitedMs += 10_000), 'busy') : undefined;
    if (awaited === 'a leader') t.mock.method(FileCatalog.prototype, 'resetIfPathsChanged', wait);
    const attempts = t.mock.method(PublishedFile.prototype, 'verify', async () => assert.fail('damaged')).mock;
    fs.writeFileSync(cluster.fileOf(0), fileWith('other'));
    cluster.supervise(0, 'app', awaited === 'a leader' ? undefined : wait);
    await until(() => attempts.callCount() >= 1, 'an attempt', WAIT_MS);
    await until(() => attempts.callCount() >= 2, 'another attempt', WAIT_MS);
  });
}

const skip = process.platform !== 'linux';

test('the first import waits while another process has the file open', { skip }, async t => {
  await using cluster = await start(t);
  const user = new Child(t, 'sh', ['-c', 'exec 3<"$0"; echo open; exec sleep 1000', cluster.fileOf(0)]);
  await user.line(/^open$/);
  const lines: string[] = [];
  const imported = importFiles({
    ...cluster.optionsOf(0),
    report: text => text.includes('for the cluster') || lines.push(text),
  });
  await until(() => lines.length > 0, 'the import reports something', WAIT_MS);
  assert.match(lines[0]!, /waiting for the old application to stop.*still open in another process/);
  user.signal('SIGKILL');
  await imported;
  assert.match(lines.at(-1)!, /The cluster has its data/);
});

test(
  'run forwards connections to a non-Node.js proxy, unless a Node.js process without the driver hook is behind it',
  { skip },
  async t => {
    const [directory, port] = [temporaryDirectory(t), await freePort()];
    // The shell keeps the socket of the process that has started it.
    const script = `const server = require('net').createServer().listen(${port}, '127.0.0.1', () => {
    const { pid } = require('child_process').spawn('sh', ['-c', 'read line'], { stdio: [0, 1, 2, server._handle.fd] });
    server.close(() => console.log('proxy ' + pid));
    process.once('SIGUSR2', () => require('net').createServer().listen(0, '127.0.0.1', () => console.log('behind')));
    process.once('SIGTERM', () => (process.kill(pid), process.exit()));
  });`;
    const child = new Child(t, process.execPath, ['-e', script]);
    const proxy = Number((await child.line(/^proxy/, WAIT_MS)).split(' ')[1]);
    try {
      const check = new ReplicationCheck(new ReplicatedFiles(['app.db']), directory, directory, () => [
        child.pid,
        proxy,
      ]);
      const peer = { host: '127.0.0.1', port };
      assert.equal(check.mayServe(peer), false);
      new HookReports(directory).recordHookLoaded();
      assert.equal(check.mayServe(peer), true);
      child.signal('SIGUSR2');
      await child.line(/^behind$/);
      assert.throws(() => check.mayServe(peer), /without dqlite-node's hook/);
    } finally {
      child.signal('SIGTERM');
      await child.end();
    }
  },
);

test(
  'a copy that is being published is not reported as an unlisted database',
  { skip: process.platform !== 'linux' },
  t => {
    const directory = fs.realpathSync(temporaryDirectory(t));
    const instance = temporaryDirectory(t);
    const evidence = new HookReports(instance);
    evidence.recordHookLoaded();
    for (const name of ['other.db', `${TEMP_PREFIX}${randomUUID()}.part-1a2b3c4d`]) {
      const file = path.join(directory, name);
      fs.writeFileSync(file, 'SQLite format 3\0'.padEnd(4096, '\0'));
      const descriptor = fs.openSync(file, 'r');
      t.after(() => fs.closeSync(descriptor));
    }
    const files = new ReplicatedFiles(['app.db'], directory);
    assert.equal(new ReplicationCheck(files, instance, directory, () => [process.pid]).concerns.length, 1);
    assert.deepEqual(evidence.unlistedDatabases, [path.join(directory, 'other.db')]);
  },
);

test('an unlisted database is reported as a problem until a listed one is in use, unless it is declared local', t => {
  const directory = fs.realpathSync(temporaryDirectory(t));
  const severitiesWith = (local: string[], hasReplicated: boolean): string[] => {
    const instance = temporaryDirectory(t);
    const evidence = new HookReports(instance);
    const files = new ReplicatedFiles(['app.db'], directory, local);
    const cache = path.join(directory, 'cache/pages.db');
    evidence.recordHookLoaded();
    if (hasReplicated) evidence.recordReplicatedOpen();
    if (files.isUnlisted(cache)) evidence.recordUnlisted(cache);
    return new ReplicationCheck(files, instance, instance, () => []).concerns.map(({ severity }) => severity);
  };
  assert.deepEqual(
    [severitiesWith([], false), severitiesWith([], true), severitiesWith(['cache/**'], false)],
    [['problem'], ['warning'], []],
  );
});
