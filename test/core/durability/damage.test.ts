/** A single node whose newest snapshot is damaged either recovers all rows or refuses to start. */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { FileError, type OpenOptions } from '../../../src/base/host/types.ts';
import { Connection } from '../../support/client/connection.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { serve, serveAndFail } from '../../support/cluster/serve.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

/** In snapshot order. */
const DATABASES = ['first.db', 'second.db'];
const ROWS = 60;

function snapshotsIn(directory: string): string[] {
  const indexOf = (name: string): number => Number(name.split('-')[2]);
  const names = readdirSync(directory).filter(name => /^snapshot-\d+-\d+-\d+$/.test(name));
  return names.sort((a, b) => indexOf(a) - indexOf(b));
}

test('a node recovers from a damaged snapshot using the older one and the log, and refuses to start without them', async t => {
  const directory = temporaryDirectory(t);
  const node = await serve(t, { directory, args: ['--snapshot-threshold', '30'] });
  const clients = [];
  for (const database of DATABASES) clients.push(await Connection.open(node.address, database));
  for (const client of clients) await client.exec('CREATE TABLE t (id INTEGER PRIMARY KEY)');
  for (let row = 0; row < ROWS; row++) for (const client of clients) await client.exec('INSERT INTO t DEFAULT VALUES');
  await until(() => snapshotsIn(directory).length >= 2, 'two snapshots');
  await node.kill();

  // Damage the end of the file, so that the first database is already restored when the damage is found.
  const newest = snapshotsIn(directory).at(-1)!;
  const bytes = readFileSync(path.join(directory, newest));
  bytes[bytes.length - 20]! ^= 1;
  writeFileSync(path.join(directory, newest), bytes);
  const again = await serve(t, { directory });
  assert.match(again.child.stderr, /level=warn msg="a damaged snapshot was moved aside; nothing is lost/);
  assert.ok(readFileSync(path.join(directory, `damaged-${newest}`)).equals(bytes));
  for (const database of DATABASES) {
    const client = await Connection.open(again.address, database);
    assert.deepEqual(await client.values('SELECT count(*) FROM t'), [[BigInt(ROWS)]], database);
  }
  await again.stop();

  // This is the only remaining snapshot, and the start of the log has been discarded.
  const older = snapshotsIn(directory).at(-1);
  writeFileSync(path.join(directory, older!), 'damaged');
  for (const name of readdirSync(directory)) {
    const isOldest = name.startsWith('snapshot-') && !name.startsWith(older!);
    if (isOldest || /^0+1-/.test(name)) rmSync(path.join(directory, name));
  }
  const { code, stderr } = await serveAndFail(t, { directory });
  assert.equal(code, 1);
  assert.match(stderr, new RegExp(`${older}: .*; it cannot be rebuilt from older snapshots and the log`));
  assert.ok(readdirSync(directory).includes(older!));
});

test('a failed snapshot is not retried or logged again on every write', async t => {
  const node = await TestNode.start({ snapshotThreshold: 5, expectErrors: true });
  const failures = (): number => node.log.filter(({ message }) => message === 'a snapshot could not be written').length;
  const client = await node.connect('a');
  await client.exec('CREATE TABLE t (a)');
  const { files } = node.host;
  const open = files.open.bind(files);
  t.mock.method(files, 'open', (file: string, options: OpenOptions) =>
    file.includes('tmp-snapshot') ? Promise.reject(new FileError('EIO', file, 'I/O error')) : open(file, options),
  );
  for (let row = 0; row < 1000 && failures() === 0; row++) await client.exec('INSERT INTO t VALUES (1)');
  for (let row = 0; row < 30; row++) await client.exec('INSERT INTO t VALUES (1)');
  assert.equal(failures(), 1);
  await node.close();
});
