/** A leader that disappears silently does not block a synchronous application forever. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from '../../../src/client/index.ts';
import { nodejsHost } from '../../../src/base/host/index.ts';
import { DriverSession } from '../../../src/drivers/sync/thread/session.ts';
import { FakeServer } from '../../support/client/fake-server.ts';

test('a call fails when no leader responds, but not while the leader is still executing it', async t => {
  const server = await FakeServer.start();
  t.after(() => server.stop());
  const client = await connect({ servers: [server.address], database: 'x', acquireTimeoutMs: 2000 });
  t.after(() => client.close({ timeoutMs: 100 }));
  const session = new DriverSession(client, nodejsHost(), 100, false);
  let questions = 0;
  let isGone = false;
  server.react = ({ kind }) => {
    if (isGone) return 'silence';
    // The statement runs until the client has sent two liveness checks.
    if (kind === 'leader' && ++questions === 2) isGone = true;
    return kind === 'execSql' ? 'silence' : 'default';
  };
  await assert.rejects(session.run('INSERT INTO t VALUES (1)', []), { code: 'CONNECTION', committed: 'unknown' });
  assert.equal(questions, 2);
  await assert.rejects(session.run('BEGIN', []), { committed: false });
});
