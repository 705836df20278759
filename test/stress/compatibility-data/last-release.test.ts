/**
 * This version opens directories that the last release left in many states, with the same command and without data loss. All
 * databases are compared in full, written to, and compared again after a restart. Outside the gate, a copy of each directory is
 * also converted to the page file.
 */

import assert from 'node:assert/strict';
import { cpSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { administer } from '../../../src/client/index.ts';
import { createSecret } from '../../../src/base/host/index.ts';
import { Connection } from '../../support/client/connection.ts';
import { DATABASES, readContent, type Content } from '../../support/cluster/content.ts';
import { PAGED_MAIN, rootFileWritten } from '../../support/cluster/root-files.ts';
import { Child } from '../../support/child.ts';
import { lastReleaseDirectory, mainOf } from '../../support/builds/last-release.ts';
import { MAIN } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';
import { fullTest, repetitions, gateTestIf } from '../../support/gate.ts';
import { BIG, large, run, stages, STATES, type End } from './states.ts';

const DEADLINE_MS = 60_000;
const MIB = 1024 * 1024;

/** A node of either version, on one directory. */
class DataNode {
  readonly #t: TestContext;
  readonly address: string;
  readonly directory: string;
  readonly #args: readonly string[];
  #child: Child | undefined = undefined;

  constructor(t: TestContext, address: string, folder: string, args: readonly string[]) {
    this.#t = t;
    this.address = address;
    this.directory = path.join(folder, `data-${address.split(':')[1]}`);
    this.#args = ['serve', '--address', address, '--dir', this.directory, ...args];
  }

  async start(main: string): Promise<void> {
    this.#child = new Child(this.#t, process.execPath, [main, ...this.#args]);
    await this.#child.line(/^ready /, DEADLINE_MS);
  }

  async end(signal: End): Promise<void> {
    this.#child!.signal(signal);
    const { code } = await this.#child!.end(DEADLINE_MS);
    if (signal === 'SIGTERM') assert.equal(code, 0, this.#child!.stderr);
  }
}

/** The size of the directory's files in bytes, excluding preallocated space. */
function sizeOf(directory: string): number {
  const blocks = readdirSync(directory).map(
    name => statSync(path.join(directory, name), { throwIfNoEntry: false })?.blocks ?? 0,
  );
  return blocks.reduce((sum, count) => sum + count * 512, 0);
}

async function contents(address: string, databases: readonly string[]): Promise<Map<string, Content>> {
  const all = new Map<string, Content>();
  for (const database of databases) all.set(database, await readContent(address, database));
  return all;
}

for (const state of STATES) {
  const { name, end, isInGate = false, args = () => [], databases = [], write, last, check } = state;
  gateTestIf(isInGate)(`a node opens data written by the last release: ${name}`, async t => {
    const folder = temporaryDirectory(t);
    writeFileSync(path.join(folder, 'cluster.secret'), createSecret(), { mode: 0o600 });
    const address = `127.0.0.1:${await freePort()}`;
    const node = new DataNode(t, address, folder, ['--id', '1', ...args(folder)]);
    await node.start(mainOf(lastReleaseDirectory()));
    await write(address);
    const names = [...DATABASES, ...databases];
    const written = await contents(address, names);
    await last?.(address, node.directory);
    await node.end(end);

    // The second round opens a copy with the page file.
    if (repetitions(2, { gate: 1 }) === 2) {
      const copy = temporaryDirectory(t);
      cpSync(folder, copy, { recursive: true });
      const paged = new DataNode(t, address, copy, ['--id', '1', '--snapshot-threshold', '1', ...args(copy)]);
      for (const pagedEnd of ['SIGKILL', 'SIGTERM'] as const) {
        await paged.start(PAGED_MAIN);
        assert.deepEqual(await contents(address, names), written);
        await rootFileWritten(paged.directory);
        await paged.end(pagedEnd);
      }
    }

    await node.start(MAIN);
    assert.deepEqual(await contents(address, names), written);
    await run(address, 'new.db', 'CREATE TABLE t (a)', 'INSERT INTO t VALUES (1)');
    for (const database of names)
      await run(address, database, 'CREATE TABLE added (a)', 'INSERT INTO added VALUES (1)');
    const continued = await contents(address, [...names, 'new.db']);
    await node.end('SIGKILL');
    await node.start(MAIN);
    assert.deepEqual(await contents(address, [...names, 'new.db']), continued);
    await check?.(address);
    await node.end('SIGTERM');
  });
}

fullTest('a node opens data that the last release left when it was killed during a large transaction', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const node = new DataNode(t, address, temporaryDirectory(t), ['--id', '1']);
  await node.start(mainOf(lastReleaseDirectory()));
  await run(address, 'big.db', BIG, large(1));
  const client = await Connection.open(address, 'big.db');
  // The node may stop while it writes this transaction's entries. Either all of the transaction or none of it must survive.
  const writing = client.exec(large(40)).catch(() => {});
  const before = sizeOf(node.directory);
  await until(() => sizeOf(node.directory) > before + 12 * MIB, 'the log grows', DEADLINE_MS);
  await node.end('SIGKILL');
  await writing;
  await node.start(MAIN);
  const reader = await Connection.open(address, 'big.db');
  const [[count]] = (await reader.values('SELECT count(*) FROM big')) as [[number | bigint]];
  assert.ok([256, 41 * 256].includes(Number(count)), `${count} rows`);
  assert.deepEqual(await reader.values('PRAGMA integrity_check'), [['ok']]);
  reader.close();
});

fullTest('nodes open the data of a three-node cluster written by the last release', async t => {
  const folder = temporaryDirectory(t);
  const addresses = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  const nodes = addresses.map((address, i) => {
    const join = i === 0 ? [] : ['--join', addresses[0]!];
    return new DataNode(t, address, folder, ['--id', String(i + 1), ...join]);
  });
  const admin = administer({ servers: addresses, acquireTimeoutMs: DEADLINE_MS });
  const old = mainOf(lastReleaseDirectory());
  for (const node of nodes) await node.start(old);
  const areVoters = async (): Promise<boolean> =>
    (await admin.servers()).filter(({ role }) => role === 'voter').length === 3;
  await until(areVoters, 'three voters', DEADLINE_MS);
  const leader = async (): Promise<string> => (await admin.leader()).address;
  await stages(await leader(), 2);
  const written = await contents(await leader(), DATABASES);
  await Promise.all(nodes.map(node => node.end('SIGKILL')));

  await Promise.all(nodes.map(node => node.start(MAIN)));
  for (const { address, id } of await admin.servers()) {
    const leads = async (): Promise<boolean> => {
      if ((await leader()) === address) return true;
      await admin.transfer(id).catch(() => {});
      return false;
    };
    await until(leads, `${address} leads`, DEADLINE_MS);
    assert.deepEqual(await contents(address, DATABASES), written, address);
  }
});
