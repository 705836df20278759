/** `@libsql/client` on a `file:` URL gives the same results for a replicated file as for a local one. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Machine, outputOf, valuesIn } from '../register/machine.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';

const PACKAGES = path.join(ROOT, 'test/interop/clients/node_modules/@libsql');
const skip = !fs.existsSync(PACKAGES) && 'the clients in test/interop/clients are not installed';

test('redirects @libsql/client for replicated paths', { skip }, async t => {
  const machine = new Machine(t, `127.0.0.1:${await freePort()}`);
  fs.symlinkSync(PACKAGES, machine.at('node_modules/@libsql'));
  const source = `
    import { createClient } from '@libsql/client';
    async function play(url) {
      const db = createClient({ url });
      await db.execute('PRAGMA journal_mode = WAL');
      await db.executeMultiple('CREATE TABLE t (a TEXT UNIQUE, b); CREATE INDEX i ON t (b)');
      const results = await db.batch([
        { sql: 'INSERT INTO t VALUES (?2, ?1)', args: [Uint8Array.of(1, 2), 'one'] },
        { sql: 'INSERT INTO t VALUES (:a, $b) RETURNING *', args: { a: 'two', b: 2n } },
      ], 'write');
      const reading = await db.transaction('read');
      results.push(await reading.execute('SELECT * FROM t'));
      const writing = await db.transaction('write');
      results.push(await writing.execute("INSERT INTO t VALUES ('three', 1.5)"));
      await writing.commit();
      results.push(await reading.execute('SELECT count(*) FROM t'));
      await reading.commit();
      await db.migrate(['ALTER TABLE t ADD c']);
      results.push(await db.execute('SELECT * FROM t'));
      const { code, rawCode } = await db.execute("INSERT INTO t (a) VALUES ('one')").catch(error => error);
      db.close();
      return [results.map(result => result.toJSON()), code, rawCode];
    }
    assert.deepEqual(await play('file:data/app.db'), await play('file:local.db'));
    assert.throws(() => createClient({ url: 'file:data/app.db', encryptionKey: 'k' }), /encryptionKey is not supported/);`;
  await outputOf(machine.start(source));
  assert.ok(fs.existsSync(machine.at('dqlite-data')));
  assert.deepEqual(valuesIn(machine.file, 'SELECT a FROM t ORDER BY rowid'), ['one', 'two', 'three']);
});
