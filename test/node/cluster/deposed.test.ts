/** A suspended leader, and a voter that loses its disk in the meantime, with real processes. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from '../../../src/client/index.ts';
import { SQLITE_IOERR_NOT_LEADER } from '../../../src/base/lib/sqlite-codes.ts';
import { Connection, Failure, requests } from '../../support/client/connection.ts';
import { JoiningCluster, type JoiningNode } from '../../support/cluster/joining.ts';
import { freePort } from '../../support/ports.ts';
import { StoppableProxy } from '../../support/cluster/stoppable-proxy.ts';
import { SHORT_ELECTION_ARGS } from '../../support/cluster/timing.ts';
import { until } from '../../support/wait.ts';

const WAIT_MS = 30_000;

/** Waits until these nodes agree that one of them leads. A client would also ask the others. */
async function leaderAmong(nodes: readonly JoiningNode[]): Promise<JoiningNode> {
  let leader: JoiningNode | undefined;
  const isElected = async (): Promise<boolean> => {
    const addresses = await Promise.all(
      nodes.map(async node => {
        const connection = await Connection.connect(node.address);
        const answer = await connection.call(requests.leader);
        connection.close();
        return answer.kind === 'server' ? answer.address : '';
      }),
    );
    leader = nodes.find(({ address }) => addresses.every(named => named === address));
    return leader !== undefined;
  };
  await until(isElected, 'one of the others leads', WAIT_MS);
  return leader!;
}

test('a voter that has lost its disk does not confirm stale reads for a deposed leader', async t => {
  const [firstAddress, firstBind] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const proxy = await StoppableProxy.listen(t, firstAddress, firstBind);
  // With a new id, the voter could not respond as the lost member anyway.
  const cluster = await JoiningCluster.found(t, 3, {
    hasIds: true,
    firstAddress,
    firstBind,
    args: SHORT_ELECTION_ARGS,
  });
  const [deposed, ...others] = cluster.nodes as [JoiningNode, ...JoiningNode[]];
  const leads = async (): Promise<boolean> => {
    if ((await cluster.leader()) === deposed) return true;
    await cluster.admin.transfer(1n).catch(() => {});
    return false;
  };
  await until(leads, 'the first node leads', WAIT_MS);
  const db = await connect({ servers: cluster.addresses, database: 'x.db', acquireTimeoutMs: WAIT_MS });
  t.after(() => db.close({ timeoutMs: 100 }));
  await db.exec('CREATE TABLE t (x UNIQUE); INSERT INTO t VALUES (1)');
  const readers: Connection[] = [];
  for (let i = 0; i < 3; i++) readers.push(await Connection.open(firstBind, 'x.db', { deadlineMs: WAIT_MS }));
  t.after(() => readers.forEach(reader => reader.close()));

  // The leader is suspended, and does not learn that another one is elected.
  proxy.hold();
  deposed.child.signal('SIGSTOP');
  const isWritten = async (): Promise<boolean> => {
    const writer = await Connection.connect((await leaderAmong(others)).address, { deadlineMs: WAIT_MS });
    try {
      await writer.open('x.db');
      await writer.exec('INSERT OR REPLACE INTO t VALUES (2)');
      return true;
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      return false; // on a busy machine the lead may change
    } finally {
      writer.close();
    }
  };
  await until(isWritten, 'a row at the next leader', WAIT_MS);
  const [lost, last] = others as [JoiningNode, JoiningNode];
  await lost.wipe();
  await last.kill();
  proxy.cut();
  proxy.release();
  await lost.start();

  // Now it reaches only the voter that lost its disk. The two would form a quorum.
  const answers = readers.map(reader => reader.query('SELECT x FROM t').catch((error: unknown) => error));
  deposed.child.signal('SIGCONT');
  for (const answer of await Promise.all(answers)) {
    assert.ok(answer instanceof Failure && answer.code === SQLITE_IOERR_NOT_LEADER, JSON.stringify(answer));
  }
  await last.start();
  await cluster.joined(lost);
  await cluster.voters(3);
  assert.deepEqual(await db.query('SELECT x FROM t ORDER BY x'), [{ x: 1 }, { x: 2 }]);
});
