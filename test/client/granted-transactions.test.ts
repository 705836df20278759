/** A client reports no commit if its leader has rejected a part of a granted transaction, even if that leader accepts the COMMIT. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { nodejsHost } from '../../src/base/host/index.ts';
import { ByteWriter, encodeUtf8 } from '../../src/base/lib/bytes.ts';
import { Client } from '../../src/client/client.ts';
import type { GrantedExecutor, GrantReceiver } from '../../src/client/grants.ts';
import {
  feature,
  writeResult,
  type ReplayRequest,
  type WireRequest,
  type WireResponse,
} from '../../src/protocol/wire/index.ts';
import { parameters } from '../support/client/connection.ts';
import { FakeServer, type Reaction } from '../support/client/fake-server.ts';

const INSERT = 'INSERT INTO t VALUES (1)';
/** The executor leaves this statement to the leader. */
const MOVING = 'DROP TABLE t';
const COUNTERS = { lastInsertId: 1n, changes: 1, totalChanges: 1 };
const REJECTED: WireResponse = { kind: 'failure', code: 21, message: 'rejected' };
const GRANTED: WireResponse = {
  ...{ kind: 'grant', declined: '', cluster: '', term: 1, commitIndex: 1, wallMs: 0, waiting: 0, ...COUNTERS },
  ...{ isCommitted: 0, index: 1, lastIndex: 1, size: 1, pages: new Uint8Array() },
};
const WRITE: ReplayRequest = {
  ...{ kind: 'replay', isQuery: 0, wallMs: 0, seed: new Uint8Array(44), ...COUNTERS },
  ...{ resultDigest: '1', changesDigest: '', sql: encodeUtf8(INSERT), parameters: parameters([]) },
};

/** Returns a client whose server reacts in this way to its first request of this kind, and accepts all others. */
async function start(
  t: TestContext,
  kind: WireRequest['kind'],
  reaction: Reaction,
  overrides: Partial<GrantedExecutor> = {},
): Promise<{ db: Client; server: FakeServer }> {
  const server = await FakeServer.start();
  t.after(() => server.stop());
  server.features = feature.transactions | feature.readEvidence;
  server.react = request => {
    if (request.kind === kind && server.requests.filter(seen => seen.kind === kind).length === 1) return reaction;
    return request.kind === 'grant' ? GRANTED : 'default';
  };
  const result = new ByteWriter();
  writeResult(result, 1n, 1);
  const executor: GrantedExecutor = {
    writes: [WRITE, WRITE],
    run: sql =>
      Buffer.from(sql).includes(MOVING) ? 'statement' : { messages: result.written(), mustWait: kind === 'hold' },
    commit: () => ({ kind: 'changes', database: 0, size: 0, base: 1, pages: new Uint8Array(), ...COUNTERS }),
    counters: () => undefined,
    versionCommitted() {},
    end() {},
    ...overrides,
  };
  const grantReceiver: GrantReceiver = {
    request: () => ({ member: 1n, runtime: '', wantsEvidence: false }),
    begin: async () => executor,
    count() {},
    recordLongTransaction() {},
    unreportedSinceMs: () => undefined,
    takeReport: () => '',
  };
  const db = Client.create({ servers: [server.address], database: 'app.db' }, { ...nodejsHost(), grantReceiver });
  t.after(() => db.close());
  return { db, server };
}

test('a transaction fails if the leader rejects its pages and accepts its COMMIT', async t => {
  const { db } = await start(t, 'changes', REJECTED);
  const write = (): Promise<unknown> => db.transaction(tx => tx.exec(INSERT));
  await assert.rejects(write(), { code: 'PROTOCOL', committed: false, message: /rejected the pages/ });
  await write();
});

for (const [name, kind, sql, overrides] of [
  ['REPLAY before a statement', 'replay', MOVING, {}],
  ['REPLAY before the COMMIT', 'replay', INSERT, { commit: () => 'slow' as const }],
  ['HOLD', 'hold', INSERT, {}],
] as const) {
  test(`sends no statement after a rejected ${name}, even if the function catches the error`, async t => {
    const { db, server } = await start(t, kind, REJECTED, overrides);
    await assert.rejects(
      db.transaction(tx => tx.exec(sql).catch(() => {})),
      { committed: false },
    );
    assert.deepEqual(server.statements(), kind === 'replay' ? [INSERT, INSERT] : []);
  });
}

test('a response of another type to GRANT is a protocol error', async t => {
  const { db } = await start(t, 'grant', { kind: 'result', lastInsertId: 0n, rowsAffected: 0 });
  await assert.rejects(
    db.transaction(() => assert.fail('the function has run')),
    { code: 'PROTOCOL' },
  );
});
