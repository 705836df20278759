/** Applications with the synchronous driver in several processes: on one machine, and as the instances of a cluster. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { Worker } from 'node:worker_threads';
import { Node } from '../../../src/node/index.ts';
import { Child } from '../../support/child.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort, freePorts } from '../../support/ports.ts';
import type { SyncAnswer, SyncOrder } from '../../support/sync/sync-process.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const PROGRAM = path.join(ROOT, 'dist/test/support/sync/sync-process.js');
const START = 'CREATE TABLE IF NOT EXISTS visit (name)';
/** The minimum time that a call waits for a leader. */
const LEADER_MS = 5000;

class Instance {
  readonly child: Child;
  #answers = 0;

  constructor(t: TestContext, env: NodeJS.ProcessEnv) {
    this.child = new Child(t, process.execPath, [PROGRAM], { env: { ...process.env, ...env } });
  }

  async ask(order: SyncOrder): Promise<SyncAnswer> {
    const number = ++this.#answers;
    this.child.process.stdin.write(`${JSON.stringify(order)}\n`);
    const answers = (): string[] => this.child.stdout.split('\n').filter(line => line.startsWith('answer '));
    while (answers().length < number) {
      const more = once(this.child.process.stdout, 'data');
      // An instance that has failed prints nothing more.
      const end = this.child.exited.then(() => assert.fail(`the instance has ended: ${this.child.stderr}`));
      await Promise.race([more, end]);
    }
    return JSON.parse(answers()[number - 1]!.slice('answer '.length)) as SyncAnswer;
  }
}

test('other processes and threads share the node of their directory, and take over when it exits', async t => {
  const env = { DQLITE_ADDRESS: `127.0.0.1:${await freePort()}`, DQLITE_DIRECTORY: temporaryDirectory(t) };
  const names = async (instance: Instance): Promise<unknown> =>
    (await instance.ask({ sql: 'SELECT name FROM visit ORDER BY rowid' })).rows;
  const first = new Instance(t, env);
  await first.ask({ sql: START });
  await first.ask({ sql: 'INSERT INTO visit VALUES (?)', values: ['first'] });
  const second = new Instance(t, env);
  await second.ask({ sql: 'INSERT INTO visit VALUES (?)', values: ['second'] });
  const worker = new Worker(PROGRAM, { env: { ...process.env, ...env } });
  assert.deepEqual((await once(worker, 'message'))[0], { rows: { changes: 1, lastInsertRowid: 3 }, codes: [] });
  await worker.terminate();
  assert.deepEqual(await names(first), [{ name: 'first' }, { name: 'second' }, { name: 'worker' }]);
  await first.ask({ sql: "INSERT INTO visit VALUES ('end')", isLast: true });
  first.child.input('');
  assert.equal((await first.child.end()).code, 0);
  const startMs = performance.now();
  await second.ask({ sql: 'INSERT INTO visit VALUES (?)', values: ['alone'] });
  assert.ok(performance.now() - startMs < LEADER_MS, 'the node starts while the call waits for a leader');
  const all = ['first', 'second', 'worker', 'end', 'alone'].map(name => ({ name }));
  assert.deepEqual(await names(second), all);
  assert.deepEqual((await second.ask({ sql: 'SELECT twice(2) AS four', defines: 'twice' })).rows, [{ four: 4 }]);
});

test('a secondary process that outlives its cluster gets clusterChanged', async t => {
  const env = { DQLITE_ADDRESS: `127.0.0.1:${await freePort()}`, DQLITE_DIRECTORY: temporaryDirectory(t) };
  const first = new Instance(t, env);
  await first.ask({ sql: START });
  const second = new Instance(t, env);
  const insert = { sql: 'INSERT INTO visit VALUES (?)', times: 1 };
  await second.ask({ ...insert, counts: true });
  // A process with a mirror would take over the directory as soon as the first one exits.
  second.child.signal('SIGSTOP');
  first.child.input('');
  await first.child.end();
  rmSync(env.DQLITE_DIRECTORY, { recursive: true });
  await new Instance(t, env).ask({ sql: START });
  second.child.signal('SIGCONT');
  for (const order of [insert, { ...insert, counts: true }, { sql: 'SELECT ? FROM visit', times: 1 }])
    assert.deepEqual((await second.ask(order)).codes, ['SQLITE_BUSY clusterChanged'], JSON.stringify(order));
});

test('secondary processes run transactions on their own mirrors, and continue when the primary process exits', async t => {
  const env = { DQLITE_ADDRESS: `127.0.0.1:${await freePort()}`, DQLITE_DIRECTORY: temporaryDirectory(t) };
  const first = new Instance(t, env);
  await first.ask({ sql: START });
  const others = [new Instance(t, env), new Instance(t, env)];
  const count = { sql: 'INSERT INTO visit VALUES (?)', times: 50, counts: true };
  const answers = await Promise.all([first, ...others].map(instance => instance.ask(count)));
  for (const { done, codes } of answers) assert.deepEqual([done!.length, codes], [50, []]);
  const names = Array.from({ length: 150 }, (_, i) => ({ name: i }));
  for (const instance of others) {
    assert.deepEqual((await instance.ask({ sql: 'SELECT name FROM visit' })).rows, names);
  }
  await others[0]!.ask({ sql: 'CREATE TEMP TABLE own AS SELECT 7 AS x' });
  first.child.signal('SIGKILL');
  await first.child.end();
  const after = await Promise.all(others.map(instance => instance.ask({ ...count, times: 20 })));
  assert.deepEqual(
    after.flatMap(({ codes }) => codes),
    [],
  );
  assert.deepEqual(await others[0]!.ask({ sql: 'SELECT x FROM own' }), { rows: [{ x: 7 }], codes: [] });
  const { rows } = await others[0]!.ask({ sql: 'SELECT name FROM visit' });
  assert.deepEqual(
    rows,
    Array.from({ length: (rows as []).length }, (_, i) => ({ name: i })),
  );
  assert.equal((rows as []).length, 190);
});

test('a transaction that loses its leader stays atomic, whatever the application does after the first error', async t => {
  const env = { DQLITE_ADDRESS: `127.0.0.1:${await freePort()}`, DQLITE_DIRECTORY: temporaryDirectory(t) };
  const instances = [new Instance(t, env)];
  await instances[0]!.ask({ sql: START });
  const LOST = 'SQLITE_ABORT_ROLLBACK';
  const ends = [undefined, ['BEGIN', 'COMMIT'], ['SAVEPOINT a', 'RELEASE a'], ['BEGIN CONCURRENT', 'COMMIT']] as const;
  const names: string[] = [];
  for (const [i, byHand] of ends.entries()) {
    const next = new Instance(t, env);
    instances.push(next);
    const kills = instances[i]!.child.pid;
    const { codes } = await next.ask(byHand === undefined ? { kills } : { kills, byHand });
    const [inTransaction, end, isOpen, ...rest] = codes.slice(7);
    assert.equal(inTransaction, 'true');
    if (byHand?.[0] === 'BEGIN CONCURRENT') {
      // Its statements run at the leader.
      assert.deepEqual(codes.slice(0, 7), Array(7).fill(LOST));
      assert.equal(end, LOST);
    } else assert.ok(end === LOST || end === 'done', `the end: ${end}`);
    // If the application has not noticed the loss, the next leader accepts its pages.
    const rollback = end === 'done' ? 'SQLITE_ERROR' : 'done';
    if (end === 'done') names.push('debit', 'first', 'second', 'script', 'inner');
    names.push('after');
    const expected = ['false', ...(byHand === undefined ? [] : [rollback]), 'done'];
    assert.deepEqual([isOpen, ...rest], expected, `${String(byHand)}: ${codes.join(' ')}`);
    const { rows } = await next.ask({ sql: 'SELECT name FROM visit' });
    assert.deepEqual(
      rows,
      names.map(name => ({ name })),
    );
  }
});

test("three instances continue when the leader's process is killed, and keep each acknowledged write exactly once", async t => {
  const port = await freePorts(3);
  const addresses = [0, 1, 2].map(i => `127.0.0.1:${port + i}`);
  const instances = addresses.map(
    address =>
      new Instance(t, {
        DQLITE_ADDRESS: address,
        DQLITE_JOIN: addresses.join(),
        DQLITE_DIRECTORY: temporaryDirectory(t),
        DQLITE_READS: 'local',
      }),
  );
  await Promise.all(instances.map(instance => instance.ask({ sql: START })));
  // The first node in the list bootstraps the cluster and is its leader.
  const [leader, ...others] = instances as [Instance, Instance, Instance];
  const writing = others.map((instance, i) =>
    instance.ask({ sql: 'INSERT INTO visit VALUES (? || ?)', values: [`${i} `], times: 40 }),
  );
  await Promise.all(others.map(({ child }) => child.line(/^writing$/)));
  leader.child.signal('SIGKILL');
  for (const [i, { done, codes }] of (await Promise.all(writing)).entries()) {
    assert.deepEqual(codes, []);
    const found = await others[i]!.ask({ sql: 'SELECT name FROM visit WHERE name LIKE ?', values: [`${i} %`] });
    const names = (found.rows as { readonly name: string }[]).map(({ name }) => name);
    assert.equal(new Set(names).size, names.length, 'nothing is there twice');
    const lost = done!.filter(n => !names.some(name => Number(name.slice(2)) === n));
    assert.deepEqual(lost, []);
  }
  const [last, next] = others;
  next.child.signal('SIGKILL');
  await next.child.exited;
  // Local reads continue without a quorum, even when a statement suggests that the schema has changed.
  assert.deepEqual((await last.ask({ sql: 'SELECT nmae FROM visit' })).codes, ['SQLITE_ERROR']);
  assert.equal(((await last.ask({ sql: 'SELECT name FROM visit LIMIT 1' })).rows as unknown[]).length, 1);
});

test('a secondary process gets SQLITE_BUSY for a user function until its node has a replica', async t => {
  const [leader, address] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  await using node = await Node.start({ id: 1n, address: leader, directory: temporaryDirectory(t), roles: false });
  await using db = await node.connect('other.db');
  const env = { DQLITE_ADDRESS: address, DQLITE_JOIN: `${leader},${address}`, DQLITE_DIRECTORY: temporaryDirectory(t) };
  await new Instance(t, env).ask({ sql: START });
  const { id } = (await db.cluster.servers()).find(member => member.address === address)!;
  await db.cluster.assign(id, 'spare');

  const second = new Instance(t, env);
  const read = { sql: 'SELECT twice(?)', defines: 'twice', times: 1 };
  await until(async () => (await second.ask(read)).codes.length > 0, 'the node knows that it is a spare');
  assert.deepEqual((await second.ask(read)).codes, ['SQLITE_BUSY']);
  const script = { sql: 'INSERT INTO visit VALUES (1); INSERT INTO visit VALUES (twice(1))', isScript: true };
  assert.deepEqual((await second.ask(script)).codes, ['SQLITE_BUSY', 'unknown']);
  await db.cluster.assign(id, 'standby');
  await until(async () => (await second.ask(read)).codes.length === 0, 'the function is called');
});
