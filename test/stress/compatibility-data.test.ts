/**
 * This version opens directories that earlier versions left in many states, with the same command and without data loss. All
 * databases are compared in full, written to, and compared again after a restart. Outside the gate, a copy of each directory is
 * also converted to the page file.
 */

import assert from 'node:assert/strict';
import { cpSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { administer } from '../../src/client/index.ts';
import { createSecret } from '../../src/base/host/index.ts';
import { listHistory } from '../../src/recovery/point-in-time/index.ts';
import { Connection } from '../support/client/connection.ts';
import { DATABASES, fill, fork, FORKS, readContent, type Content } from '../support/cluster/content.ts';
import { PAGED_MAIN, rootFileWritten } from '../support/cluster/root-files.ts';
import { Child } from '../support/child.ts';
import {
  LAST_RELEASE,
  mainOf,
  releaseFolder,
  RELEASES,
  releasesSince,
  type Release,
} from '../support/builds/earlier-versions.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { fullTest, repetitions, gateTestIf } from '../support/gate.ts';

const DEADLINE_MS = 60_000;
const MIB = 1024 * 1024;

/** How the old node is stopped. */
type End = 'SIGTERM' | 'SIGKILL';

interface State {
  readonly name: string;
  readonly end: End;
  /** The first version that can do this. */
  readonly since?: Release['version'];
  /** The versions with which the gate tests this state. Together, they cover every format. */
  readonly inGate?: readonly Release['version'][];
  /** Options of both versions. */
  readonly args?: (folder: string) => readonly string[];
  /** Databases in addition to those of `fill`. */
  readonly databases?: readonly string[];
  readonly write: (address: string) => Promise<void>;
  /** What the node is doing when it is stopped. */
  readonly last?: (address: string, directory: string) => Promise<void>;
  /** Runs after this version has written to the databases. */
  readonly check?: (address: string) => Promise<void>;
}

async function run(address: string, database: string, ...statements: readonly string[]): Promise<void> {
  const client = await Connection.open(address, database);
  for (const sql of statements) await client.exec(sql);
  client.close();
}

async function stages(address: string, count: number): Promise<void> {
  for (let stage = 0; stage < count; stage++) await fill(address, stage);
}

const rows = (count: number, columns: string): string =>
  `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count}) SELECT ${columns} FROM n`;
/** Statements that change `mib` MiB of pages in one transaction. */
const large = (mib: number): string => `INSERT INTO big (bytes) ${rows(mib * 256, 'randomblob(4000)')}`;
const BIG = 'CREATE TABLE big (id INTEGER PRIMARY KEY, bytes BLOB)';

const STATES: readonly State[] = [
  { name: 'a clean stop', end: 'SIGTERM', write: address => stages(address, 2) },
  { name: 'kill -9', end: 'SIGKILL', write: address => stages(address, 2) },
  {
    name: 'snapshots, and a log that continues from the last one',
    end: 'SIGKILL',
    inGate: RELEASES.map(({ version }) => version),
    args: () => ['--snapshot-threshold', '100', '--snapshot-trailing', '20'],
    write: address => stages(address, 4),
    last: async (_, directory) => {
      const names = readdirSync(directory);
      assert.ok(
        names.some(name => name.startsWith('snapshot-')),
        names.join(' '),
      );
    },
  },
  {
    name: 'open transactions',
    end: 'SIGKILL',
    databases: ['big.db'],
    write: async address => {
      await stages(address, 1);
      await run(address, 'big.db', BIG, large(2));
    },
    last: async address => {
      for (const [database, sql] of [
        ['big.db', large(6)],
        ['main.db', 'DELETE FROM account'],
        ['blobs.db', 'DROP TABLE blob'],
      ] as const) {
        const client = await Connection.open(address, database);
        await client.exec('BEGIN');
        await client.exec(sql);
      }
    },
  },
  {
    name: 'thousands of writes to the same pages',
    end: 'SIGKILL',
    databases: ['counter.db'],
    write: async address => {
      // The counter alone is too small for the page file.
      await stages(address, 1);
      await run(
        address,
        'counter.db',
        'CREATE TABLE counter (id INTEGER PRIMARY KEY, n)',
        'INSERT INTO counter VALUES (1, 0)',
      );
      const clients = await Promise.all(Array.from({ length: 8 }, () => Connection.open(address, 'counter.db')));
      await Promise.all(
        clients.map(async client => {
          for (let write = 0; write < 400; write++) await client.exec('UPDATE counter SET n = n + 1');
          client.close();
        }),
      );
    },
  },
  {
    name: 'large transactions',
    end: 'SIGKILL',
    inGate: [LAST_RELEASE.version],
    databases: ['big.db', 'other.db'],
    write: async address => {
      await run(address, 'big.db', BIG, large(20));
      await run(address, 'other.db', BIG, large(10), 'UPDATE big SET bytes = randomblob(3000)');
      await run(address, 'big.db', 'UPDATE big SET bytes = zeroblob(3999) WHERE id % 2');
    },
  },
  {
    name: 'VACUUM, deleted databases, other settings, and names of all kinds',
    end: 'SIGKILL',
    databases: ['shrunk.db', 'incremental.db', 'again.db', 'my data', 'Ünïcode 資料.sqlite3', 'wide.db'],
    write: async address => {
      await run(address, 'shrunk.db', BIG, large(4), 'DELETE FROM big WHERE id % 5', 'VACUUM');
      await run(
        address,
        'incremental.db',
        'PRAGMA auto_vacuum = INCREMENTAL',
        BIG,
        large(2),
        'DELETE FROM big WHERE id > 9',
      );
      await run(address, 'incremental.db', 'PRAGMA incremental_vacuum(100)');
      await run(address, 'again.db', BIG, large(1), 'BEGIN IMMEDIATE', 'PRAGMA delete_database', 'COMMIT');
      await run(address, 'again.db', 'CREATE TABLE later (a)', "INSERT INTO later VALUES ('x')");
      for (const name of ['my data', 'Ünïcode 資料.sqlite3'])
        await run(address, name, 'CREATE TABLE t (a)', 'INSERT INTO t VALUES (1)');
      await run(
        address,
        'wide.db',
        "PRAGMA encoding = 'UTF-16le'",
        'CREATE TABLE t (a)',
        "INSERT INTO t VALUES ('資料')",
      );
    },
  },
  {
    name: 'a page file, and a log that continues from its root file',
    end: 'SIGKILL',
    since: '0.5.0',
    inGate: ['0.5.0', LAST_RELEASE.version],
    databases: ['big.db'],
    write: async address => {
      await stages(address, 1);
      await run(
        address,
        'big.db',
        BIG,
        large(35),
        large(35),
        'UPDATE big SET bytes = zeroblob(3999) WHERE id % 99 = 0',
      );
    },
    last: (_, directory) => rootFileWritten(directory),
  },
  {
    name: 'an encrypted node',
    end: 'SIGKILL',
    since: '0.2.0',
    inGate: [LAST_RELEASE.version],
    // The test itself connects without encryption.
    args: folder => ['--secret-file', path.join(folder, 'cluster.secret'), '--plain-text-until', '2100-01-01T00:00Z'],
    write: address => stages(address, 1),
  },
  {
    name: 'an archive',
    end: 'SIGKILL',
    since: '0.3.0',
    inGate: ['0.3.0', '0.4.0', '0.5.0', LAST_RELEASE.version],
    args: folder => ['--archive', path.join(folder, 'archive')],
    write: address => stages(address, 2),
    last: verifyArchive,
    check: verifyArchive,
  },
  {
    name: 'forks in the log and in an archive',
    end: 'SIGKILL',
    since: '0.5.0',
    args: folder => ['--archive', path.join(folder, 'archive')],
    inGate: [LAST_RELEASE.version],
    databases: FORKS,
    write: address => stages(address, 1).then(() => fork(address)),
    last: verifyArchive,
    check: verifyArchive,
  },
  {
    name: 'a large commit in an archive, whose chunk has an index',
    end: 'SIGKILL',
    since: '0.5.0',
    args: folder => ['--archive', path.join(folder, 'archive')],
    databases: ['big.db'],
    write: address => stages(address, 1).then(() => run(address, 'big.db', BIG, large(2))),
    last: async (address, directory) => {
      await verifyArchive(address);
      const names = readdirSync(path.join(directory, '../archive'), { recursive: true, encoding: 'utf8' });
      assert.ok(names.some(name => name.includes('log-index/')));
    },
    check: async address => {
      const inserted: number[] = [];
      for await (const { tables } of listHistory({ servers: [address] }, 'big.db', { tables: ['big'], minRows: 1 })) {
        inserted.push(tables[0]!.inserted);
      }
      assert.deepEqual(inserted, [512]);
    },
  },
];

async function verifyArchive(address: string): Promise<void> {
  assert.equal((await administer({ servers: [address] }).proveArchive()).defect, undefined);
}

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

for (const release of RELEASES) {
  const { version } = release;
  for (const {
    name,
    end,
    since = version,
    inGate = [],
    args = () => [],
    databases = [],
    write,
    last,
    check,
  } of STATES) {
    if (!releasesSince(since).includes(release)) continue;
    gateTestIf(inGate.includes(version))(`a node opens data written by version ${version}: ${name}`, async t => {
      const folder = temporaryDirectory(t);
      writeFileSync(path.join(folder, 'cluster.secret'), createSecret(), { mode: 0o600 });
      const address = `127.0.0.1:${await freePort()}`;
      const node = new DataNode(t, address, folder, ['--id', '1', ...args(folder)]);
      await node.start(mainOf(releaseFolder(release)));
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

  fullTest(`a node opens data that version ${version} left when it was killed during a large transaction`, async t => {
    const address = `127.0.0.1:${await freePort()}`;
    const node = new DataNode(t, address, temporaryDirectory(t), ['--id', '1']);
    await node.start(mainOf(releaseFolder(release)));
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

  fullTest(`nodes open the data of a three-node cluster written by version ${version}`, async t => {
    const folder = temporaryDirectory(t);
    const addresses = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
    const nodes = addresses.map((address, i) => {
      const join = i === 0 ? [] : ['--join', addresses[0]!];
      return new DataNode(t, address, folder, ['--id', String(i + 1), ...join]);
    });
    const admin = administer({ servers: addresses, acquireTimeoutMs: DEADLINE_MS });
    const old = mainOf(releaseFolder(release));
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
}

fullTest('data survives an upgrade through every release to this version', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const node = new DataNode(t, address, temporaryDirectory(t), ['--id', '1', '--snapshot-threshold', '150']);
  let written = new Map<string, Content>();
  for (const [stage, main] of [...RELEASES.map(release => mainOf(releaseFolder(release))), MAIN].entries()) {
    await node.start(main);
    if (stage > 0) assert.deepEqual(await contents(address, DATABASES), written);
    await fill(address, stage);
    written = await contents(address, DATABASES);
    await node.end('SIGKILL');
  }
  await node.start(MAIN);
  assert.deepEqual(await contents(address, DATABASES), written);
});
