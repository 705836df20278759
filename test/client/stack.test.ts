/** An error's stack trace includes the application's call site, so that users can find the failing statement. */

import assert from 'node:assert/strict';
import { tracingChannel } from 'node:diagnostics_channel';
import { after, before, test, type TestContext } from 'node:test';
import { connect, type Client } from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const directory = temporaryDirectory({ after });
let node: Node;
let db: Client;

before(async () => {
  const address = `127.0.0.1:${await freePort()}`;
  node = await Node.start({ address, directory });
  db = await connect({ servers: [address], database: 'stack.db' });
});

after(async () => {
  await db.close();
  await node.close();
});

const CALLS: Readonly<Record<string, () => Promise<unknown>>> = {
  template: async () => await db.sql`SELECT * FROM missing`,
  first: async () => await db.query('SELECT * FROM missing').first(),
  result: async () => await db.sql`SELECT * FROM missing`.result(),
  exec: async () => await db.exec('DELETE FROM missing'),
  batch: async () => await db.batch(['DELETE FROM missing']),
  prepared: async () => await db.prepare('SELECT * FROM missing').query(),
  transaction: async () => await db.transaction(async tx => void (await tx.sql`SELECT * FROM missing`)),
  'exec in a transaction': async () => await db.transaction(async tx => void (await tx.exec('DELETE FROM missing'))),
  savepoint: async () =>
    await db.transaction(tx => tx.transaction(async inner => void (await inner.sql`SELECT * FROM missing`.first()))),
  reserved: async () => {
    await using connection = await db.reserve();
    await connection.sql`SELECT * FROM missing`;
  },
  loop: async () => {
    for await (const row of db.sql`SELECT * FROM missing`) assert.equal(row, undefined);
  },
};

for (const isTraced of [false, true]) {
  for (const [name, call] of Object.entries(CALLS)) {
    test(`the error stack includes the caller${isTraced ? ' with tracing enabled' : ''}: ${name}`, async t => {
      if (isTraced) trace(t);
      await assert.rejects(call(), (error: Error) => {
        assert.match(error.message, /no such table: missing/);
        assert.match(error.stack!, /stack\.test\.[jt]s/);
        return true;
      });
    });
  }
}

function trace(t: TestContext): void {
  for (const kind of ['query', 'transaction']) {
    const { start } = tracingChannel(`dqlite-node:${kind}`);
    const listener = (): void => {};
    start.subscribe(listener);
    t.after(() => start.unsubscribe(listener));
  }
}
