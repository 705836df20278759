/** Positions that no node retains: the feed resumes from the archive, unless the position is from a lost history. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NodejsThreads } from '../../../src/base/host/threads.ts';
import { Node } from '../../../src/node/index.ts';
import { HistoryThread } from '../../../src/node/history-thread.ts';
import { bulkWrite, FEED_SCHEMA } from '../../support/client/feed-copy.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { within } from '../../support/wait.ts';

test('a change feed resumes from the archive with the same events, even in the middle of a large commit', async t => {
  const [directory, archive] = [temporaryDirectory(t), temporaryDirectory(t)];
  const address = `127.0.0.1:${await freePort()}`;
  const node = await Node.start({ address, directory, archive, thread: false, engine: { changeHistoryBytes: 4096 } });
  try {
    const db = await node.connect('app');
    await db.exec(`${FEED_SCHEMA} ${bulkWrite(1)}`);
    await db.cluster.verifyArchive(address);
    const live = db.changes();
    const events = [(await live.next()).value!];
    const writes = [
      "INSERT INTO item VALUES (1, 2, x'03')",
      bulkWrite(2),
      'DROP TABLE pair',
      'UPDATE item SET n = 1e999',
    ];
    for (const sql of writes) {
      await db.exec(sql);
      do events.push((await live.next()).value!);
      while (events.at(-1)!.partial);
    }
    // Waits until the archive has every entry.
    await db.cluster.verifyArchive(address);
    for (const { position } of events) assert.match(position, /_\d+$/, 'a position ends with its term');
    assert.equal(events[3]!.partial, true);
    for (const start of [0, 3]) {
      const feed = db.changes({ after: events[start]!.position });
      for (const event of events.slice(start + 1))
        assert.deepEqual((await within(feed.next(), 'an archived event')).value, event);
      if (start === 0) continue;
      await db.exec('DELETE FROM audit');
      assert.equal((await within(feed.next(), 'a new event')).value!.changes[0]?.kind, 'delete');
    }
    const otherTerm = events[0]!.position.replace(/_.*/, '_0');
    assert.equal((await within(db.changes({ after: otherTerm }).next(), 'the reset')).value!.reset, true);
  } finally {
    await node.close();
  }
});

test('a change feed is reset if its replay from the archive stalls', async t => {
  const [directory, archive] = [temporaryDirectory(t), temporaryDirectory(t)];
  const address = `127.0.0.1:${await freePort()}`;
  const node = await Node.start({ address, directory, archive, thread: false, engine: { changeHistoryBytes: 4096 } });
  try {
    const db = await node.connect('app');
    await db.exec(FEED_SCHEMA);
    const live = db.changes();
    const { position } = (await live.next()).value!;
    await live.return();
    for (const n of [1, 2]) await db.exec(bulkWrite(n));
    await db.cluster.verifyArchive(address);

    const stop = t.mock.fn();
    const start = Reflect.get(NodejsThreads.prototype, 'start');
    t.mock.method(NodejsThreads.prototype, 'start', function (this: NodejsThreads, ...given: Parameters<typeof start>) {
      return given[0].module.endsWith('restore-point-program.js') ? { post() {}, stop } : start.apply(this, given);
    });
    const replay = Reflect.get(HistoryThread.prototype, 'replay');
    t.mock.method(
      HistoryThread.prototype,
      'replay',
      function (this: HistoryThread, ...[task, ms]: Parameters<typeof replay>) {
        return replay.call(this, task, ms / 300);
      },
    );
    assert.equal((await within(db.changes({ after: position }).next(), 'the reset')).value!.reset, true);
    assert.ok(stop.mock.callCount() > 0, 'the stalled thread is stopped');
  } finally {
    await node.close();
  }
});
