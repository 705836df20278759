/** `db.lock` of the synchronous driver: its signal, and what its function sees. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Node } from '../../../src/node/index.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { Child } from '../../support/child.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { StoppableProxy } from '../../support/cluster/stoppable-proxy.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const DRIVER = pathToFileURL(path.join(ROOT, 'dist/lib/drivers/sync/index.js')).href;
const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

test('a lock callback can poll its signal, and receives it only if it declares a parameter', () => {
  const db = new Database(':memory:');
  assert.equal(
    db.lock('job', signal => signal.aborted),
    false,
  );
  const migrate = (folder = 'migrations'): string => folder;
  assert.equal(db.lock('job', migrate), 'migrations');
});

test('a lock callback that never yields still detects that its lock is lost', async t => {
  const options = JSON.stringify({ address: await freeAddress(), directory: temporaryDirectory(t) });
  const source = `import Database from '${DRIVER}';
    const db = new Database('app.db', ${options});
    const ended = db.lock('first', signal => signal);
    db.lock('job', signal => {
      console.log('before:', signal.aborted, ended.aborted);
      db.exec("UPDATE dqlite_lock SET owner = 'another'");
      while (!signal.aborted) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
      try { signal.throwIfAborted(); } catch (error) { console.log(error.code); }
    });`;
  const child = new Child(t, process.execPath, ['--input-type=module', '-e', source]);
  assert.equal((await child.end()).code, 0, child.stderr);
  assert.equal(child.stdout, 'before: false true\nABORTED\n');
});

test("a lock callback sees the previous owner's writes to any database, even if the local replica lags", async t => {
  const [first, address, bind] = [await freeAddress(), await freeAddress(), await freeAddress()];
  const leader = await Node.start({ id: 1n, address: first, directory: temporaryDirectory(t) });
  const [db, other] = [await leader.connect('app.db'), await leader.connect('other.db')];
  t.after(() => leader.close());
  for (const client of [db, other]) await client.exec('CREATE TABLE t (a)');
  const proxy = await StoppableProxy.listen(t, address, bind);
  const options = JSON.stringify({ address, bind, join: [first], directory: temporaryDirectory(t), timeout: 100 });
  const source = `import Database from '${DRIVER}';
    import { once } from 'node:events';
    const all = ['app.db', 'other.db'].map(name => new Database(name, ${options}));
    const counts = () => all.map(db => db.prepare('SELECT count(*) FROM t').pluck().get()).join();
    console.log('ready');
    await once(process.stdin, 'data');
    // The replica is up to date after a write.
    for (const db of all) db.exec('DELETE FROM t');
    console.log('before:', counts());
    await once(process.stdin, 'data');
    all[0].lock('job', () => console.log('after:', counts(), all[0].prepare('SELECT * FROM t').columns().length));`;
  const child = new Child(t, process.execPath, ['--input-type=module', '-e', source]);
  await child.line(/^ready$/);
  const { id, role } = (await db.cluster.servers()).find(server => server.address === address)!;
  if (role === 'spare') await db.cluster.assign(id, 'standby');
  child.process.stdin.write('\n');
  await child.line(/^before: 0,0$/);
  proxy.hold();
  await db.lock('job', async () => {
    for (const client of [db, other]) await client.exec('INSERT INTO t VALUES (1); ALTER TABLE t ADD COLUMN b');
  });
  child.process.stdin.write('\n');
  assert.equal(await child.line(/^after/), 'after: 1,1 2');
});
