/** Reads on real runner threads: preemption, cancellation, and errors in the middle of a chunk. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { connect } from '../../../src/client/index.ts';
import { Multiplexer } from '../../../src/protocol/multiplex/index.ts';
import { responseType } from '../../../src/protocol/wire/index.ts';
import { fails, requests, type Connection } from '../../support/client/connection.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { trackRunnerReads } from '../../support/engine/runner-reads.ts';
import { until } from '../../support/wait.ts';

const SERIES = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s)';
const ENDLESS = `${SERIES} SELECT max(n) FROM s`;
/** Less than the grace period of a half-close. */
const STOP_DEADLINE_MS = 4000;

let node: TestNode;
before(async () => {
  node = await TestNode.start({
    engine: { maxFastMs: 0, maxStatementMs: 0, maxMemoryBytes: 512 * 2 ** 20 },
  });
});
after(() => node.close());

const CANCELLATIONS: Readonly<Record<string, (connection: Connection) => void>> = {
  'a reset': connection => connection.reset(),
  'an INTERRUPT': connection => connection.send(requests.interrupt),
};

for (const [name, cancel] of Object.entries(CANCELLATIONS)) {
  test(`a search overtakes eight endless reads, and ${name} stops them`, async t => {
    const reads = trackRunnerReads(t, node.engine);
    const searcher = await node.connect(name);
    await searcher.exec("CREATE VIRTUAL TABLE words USING fts5(text); INSERT INTO words VALUES ('hello')");
    const endless = await node.connectMany(name, 8);
    for (const connection of endless) connection.send(requests.querySql(ENDLESS));
    await until(() => reads.size === 8, 'the reads have begun');
    assert.equal(await searcher.value("SELECT text FROM words('hello')"), 'hello');
    assert.equal(reads.size, 8);
    endless.forEach(cancel);
    await until(() => reads.size === 0, 'the reads have stopped', STOP_DEADLINE_MS);
  });
}

test('a closed channel stops its read', async t => {
  const reads = trackRunnerReads(t, node.engine);
  const open = t.mock.method(Multiplexer.prototype, 'open');
  const db = await connect({ servers: [node.address], database: 'channel' });
  t.after(() => db.close());
  const controller = new AbortController();
  const rejected = assert.rejects(async () => db.query(ENDLESS, [], { signal: controller.signal }));
  await until(() => reads.size === 1, 'the read has begun');
  const [first] = reads;
  for (const { result } of open.mock.calls) result!.destroy();
  try {
    await until(() => !reads.has(first), 'the read has stopped', STOP_DEADLINE_MS);
  } finally {
    // The client retries the read.
    controller.abort();
    await rejected;
  }
});

test('a runner delivers the complete messages that precede an error in the same chunk', async () => {
  const connection = await node.connect('error');
  connection.send(requests.querySql(`${SERIES} SELECT iif(n < 3, zeroblob(5000), json('{' || n)) FROM s`));
  for (let i = 0; i < 2; i++) assert.equal((await connection.next()).type, responseType.rows);
  await fails(connection.rows(), 1, /malformed JSON/);
});

test('a live query rejects a row above its result limit on the runner', async t => {
  const start = t.mock.method(node.engine.readRunners!, 'start');
  const db = await connect({ servers: [node.address], database: 'live' });
  t.after(() => db.close());
  await db.exec('CREATE TABLE t (a)');
  await assert.rejects(db.sql`SELECT zeroblob(30000000)`.live().next(), /the result of a live query exceeds/);
  assert.equal(start.mock.calls.at(-1)!.result!.bytes, 0);
});
