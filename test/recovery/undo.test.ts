/** Undo after particular accidents. `undo-random.test.ts` combines them at random. */

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { nodejsHost } from '../../src/base/host/index.ts';
import { connectToLeader } from '../../src/recovery/index.ts';
import { serverReader } from '../../src/recovery/undo/reader.ts';
import { toRowId, rowsByIdSql } from '../../src/recovery/undo/rows.ts';
import { readSchema } from '../../src/recovery/undo/schema.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { TIMED_PATHS } from '../support/cluster/timing.ts';
import { UndoScene } from '../support/archive/undo.ts';
import { TransactionRecord } from '../../src/core/engine/session/transaction-record.ts';

const cluster = await TestCluster.start({ after }, 1);
const play = (setup: string, ...accidents: string[]): Promise<UndoScene> =>
  UndoScene.play(cluster, setup, ...accidents);
const SCHEMA = 'SELECT type, name, sql FROM sqlite_schema ORDER BY name';

/** `options`: those of the FTS5 table. */
const notes = (options: string, body = 'body'): string => `CREATE TABLE note (id INTEGER PRIMARY KEY, body TEXT);
  CREATE TABLE audit (id); CREATE VIRTUAL TABLE search USING fts5(body, ${options});
  CREATE TRIGGER added AFTER INSERT ON note BEGIN
    INSERT INTO audit VALUES (new.id); INSERT INTO search (rowid, body) VALUES (new.id, ${body.replace('body', 'new.body')}); END;
  CREATE TRIGGER removed AFTER DELETE ON note BEGIN
    INSERT INTO search (search, rowid, body) VALUES ('delete', old.id, ${body.replace('body', 'old.body')}); END;
  INSERT INTO note (body) VALUES ('green tea'), ('black tea')`;

for (const options of ['content=note, content_rowid=id', "content=''"]) {
  test(`undo keeps a full-text index with ${options} in sync without running the other statements of its triggers`, async () => {
    for (const accident of [
      'DELETE FROM note',
      'DROP TABLE note',
      "INSERT INTO search (search) VALUES ('delete-all')",
    ]) {
      for (const missing of [false, true]) {
        const scene = await play(notes(options), accident);
        await scene.undo({ tables: ['note'], missing });
        assert.deepEqual(await scene.rows("SELECT rowid FROM search('tea')"), ['1', '2'], `${accident}, ${missing}`);
        assert.deepEqual(await scene.rows('SELECT count(*) FROM audit'), ['2']);
        assert.deepEqual((await scene.preview({ tables: ['note'] })).differences, []);
        await scene.db.exec('DELETE FROM note WHERE id = 1');
        await scene.assertSound();
      }
    }
  });
}

test('undo rebuilds a full-text index with its settings and with the values that its triggers compute', async () => {
  const rank = "INSERT INTO search (search, rank) VALUES ('rank', 'bm25(2.0)')";
  const scene = await play(`${notes('content=note', "replace(body, 'tea', 'chai')")}; ${rank}`, 'DROP TABLE search');
  assert.deepEqual(await scene.undo({ tables: ['note'] }), []);
  assert.deepEqual(await scene.rows("SELECT rowid FROM search('chai')"), ['1', '2']);
  assert.deepEqual(await scene.rows("SELECT v FROM search_config WHERE k = 'rank'"), ['bm25(2.0)']);
});

test('undo indexes a restored parent row before the child rows whose triggers update its full-text entry', async () => {
  for (const key of ['REFERENCES post', '']) {
    const scene = await play(
      `CREATE TABLE tag (post ${key}, name); CREATE TABLE post (id INTEGER PRIMARY KEY);
       CREATE VIRTUAL TABLE search USING fts5(tags);
       CREATE TRIGGER tagged AFTER INSERT ON tag BEGIN UPDATE search SET tags = tags || new.name WHERE rowid = new.post; END;
       CREATE TRIGGER added AFTER INSERT ON post BEGIN INSERT INTO search (rowid, tags) VALUES (new.id, ''); END;
       CREATE TRIGGER removed AFTER DELETE ON post BEGIN DELETE FROM search WHERE rowid = old.id; END;
       INSERT INTO post VALUES (1); INSERT INTO tag VALUES (1, 'tea')`,
      'DELETE FROM tag; DELETE FROM post',
    );
    await scene.undo({ tables: ['tag', 'post'], missing: true });
    assert.deepEqual(await scene.rows("SELECT rowid FROM search('tea')"), ['1'], key);
  }
});

test('a second undo adds no duplicate entry to a full-text index whose triggers assigned new rowids', async () => {
  for (const key of ['id INTEGER PRIMARY KEY', 'id']) {
    for (const deleted of ['1', '1, 3', '2, 3']) {
      const scene = await play(
        `CREATE TABLE note (${key}, body); CREATE VIRTUAL TABLE search USING fts5(note UNINDEXED, body);
         CREATE TRIGGER added AFTER INSERT ON note BEGIN INSERT INTO search VALUES (new.id, new.body); END;
         CREATE TRIGGER removed AFTER DELETE ON note BEGIN DELETE FROM search WHERE note = old.id; END;
         INSERT INTO note VALUES (1, 'green tea'), (2, 'black tea'), (3, 'white tea')`,
        `DELETE FROM note WHERE id IN (${deleted})`,
      );
      for (const run of [1, 2]) {
        assert.deepEqual(await scene.undo({ tables: ['note'], missing: true }), [], `run ${run} after ${deleted}`);
        assert.deepEqual(await scene.rows("SELECT note FROM search('tea') ORDER BY note"), ['1', '2', '3']);
      }
    }
  }
});

test('undo fails or reports a full-text index if its triggers cannot keep it in sync', async () => {
  const withTriggers = (triggers: string): Promise<UndoScene> =>
    play(
      `CREATE TABLE note (id INTEGER PRIMARY KEY, body); CREATE VIRTUAL TABLE search USING fts5(body); ${triggers};
       INSERT INTO note (body) VALUES ('green tea'), ('black tea')`,
      'DELETE FROM note',
    );
  const options = { tables: ['note'], missing: true };
  const added = (sql: string): string => `CREATE TRIGGER added AFTER INSERT ON note BEGIN ${sql}; END`;

  const lastRowid = await withTriggers(
    added('INSERT INTO search (rowid, body) VALUES (last_insert_rowid(), new.body)'),
  );
  await assert.rejects(lastRowid.undo(options), /cannot restore the index search: its trigger added depends on/);

  const neverRemoved = await withTriggers(added('INSERT INTO search VALUES (new.body)'));
  assert.match((await neverRemoved.undo(options)).join(), /^search may contain the restored rows of note twice/);

  const withAudit = await withTriggers(`CREATE VIEW feed AS SELECT '' AS body; CREATE TABLE audit (body);
    CREATE TRIGGER fed INSTEAD OF INSERT ON feed BEGIN INSERT INTO search VALUES (new.body); INSERT INTO audit VALUES (1); END;
    ${added('INSERT INTO feed VALUES (new.body)')}`);
  assert.deepEqual(await withAudit.undo(options), [
    'the triggers on note will not fire, so search will not be updated (restore search too)',
    'the triggers on note will not fire, so audit will not be updated',
  ]);
});

for (const options of ['', ', content=note, content_rowid=id', ", content=''"]) {
  test(`undo updates fts5(body${options}) if triggers write to it through a view`, async () => {
    const remove =
      options === ''
        ? 'DELETE FROM search WHERE rowid = old.id'
        : "INSERT INTO feed VALUES ('delete', old.id, old.body)";
    const setup = `CREATE TABLE note (id INTEGER PRIMARY KEY, body); CREATE VIRTUAL TABLE search USING fts5(body${options});
      CREATE VIEW feed AS SELECT NULL AS command, id, body FROM note;
      CREATE TRIGGER fed INSTEAD OF INSERT ON feed BEGIN
        INSERT INTO search (search, rowid, body) VALUES (new.command, new.id, replace(new.body, 'tea', 'chai')); END;
      CREATE TRIGGER added AFTER INSERT ON note BEGIN INSERT INTO feed VALUES (NULL, new.id, new.body); END;
      CREATE TRIGGER removed AFTER DELETE ON note BEGIN ${remove}; END;
      INSERT INTO note VALUES (1, 'green tea'), (2, 'black tea')`;
    for (const accident of ['', 'DROP VIEW feed']) {
      for (const missing of [false, true]) {
        const scene = await play(
          setup,
          `DELETE FROM note WHERE id = 1; INSERT INTO note VALUES (3, 'tea'); ${accident}`,
        );
        assert.deepEqual(await scene.undo({ tables: ['note'], missing }), []);
        assert.deepEqual(await scene.rows("SELECT rowid FROM search('chai')"), missing ? ['1', '2', '3'] : ['1', '2']);
        await scene.db.exec('DELETE FROM note');
        assert.deepEqual(await scene.rows("SELECT rowid FROM search('chai')"), []);
      }
    }
  });
}

test('undo reports a full-text index that the application writes together with its table through a view', async () => {
  const scene = await play(
    `CREATE TABLE note (id INTEGER PRIMARY KEY, body); CREATE VIRTUAL TABLE search USING fts5(body); CREATE VIEW api AS SELECT * FROM note;
     CREATE TRIGGER added INSTEAD OF INSERT ON api BEGIN
       INSERT INTO note VALUES (new.id, new.body); INSERT INTO search (rowid, body) VALUES (new.id, new.body); END;
     INSERT INTO api VALUES (1, 'tea')`,
    'DELETE FROM note; DELETE FROM search',
  );
  assert.deepEqual((await scene.preview({ tables: ['note'], missing: true })).notes, [
    'the triggers on api will not fire, so search will not be updated (restore search too)',
  ]);
  assert.deepEqual(await scene.undo({ tables: ['note', 'search'], missing: true }), []);
  assert.deepEqual(await scene.rows("SELECT rowid FROM search('tea')"), ['1']);
});

test('undo rebuilds or reports a full-text index that a REPLACE has corrupted, before or after the restore point', async () => {
  const replace = "REPLACE INTO note VALUES (2, 'milk')";
  const remove = 'DELETE FROM note WHERE id = 1';
  const external = notes('content=note, content_rowid=id');
  const unique = `${external}; CREATE UNIQUE INDEX one_body ON note (body); REPLACE INTO note VALUES (3, 'black tea')`;
  for (const [setup, accident] of [
    [external, `${replace}; ${remove}`],
    [`${external}; ${replace}`, remove],
    [`${external}; ${replace}`, 'PRAGMA user_version = 0'],
    [unique, remove],
  ] as const) {
    for (const missing of [false, true]) {
      const scene = await play(setup, accident);
      await scene.undo({ tables: ['note'], missing });
      await scene.assertSound();
    }
  }
  const contentless = await play(notes("content=''"), `${replace}; ${remove}`);
  assert.match(
    (await contentless.undo({ tables: ['note'], missing: true })).join(),
    /search has stale entries for rows that were replaced .*: run INSERT INTO "search" \("search"\) VALUES \('delete-all'\)/,
  );
});

test('an undo preview does not report a full-text index as corrupt because of concurrent writes', async () => {
  const scene = await play(notes('content=note, content_rowid=id'));
  let isOver = false;
  const write = async (): Promise<void> => {
    while (!isOver) await scene.db.exec("INSERT INTO note (body) VALUES ('new')");
  };
  const writers = Promise.all([write(), write()]);
  try {
    for (let i = 0; i < 20; i++) assert.deepEqual((await scene.preview({ tables: ['note'], missing: true })).notes, []);
  } finally {
    isOver = true;
    await writers;
  }
});

test('undo reports a dropped view through which triggers write to a full-text index', async () => {
  const scene = await play(
    `CREATE TABLE note (id INTEGER PRIMARY KEY, body); CREATE VIRTUAL TABLE search USING fts5(body, content='');
     CREATE VIEW api (id, body) AS SELECT 0, 0;
     CREATE TRIGGER a INSTEAD OF INSERT ON api BEGIN INSERT INTO search (rowid, body) VALUES (new.id, new.body); END;
     CREATE TRIGGER b AFTER INSERT ON note BEGIN INSERT INTO api VALUES (new.id, new.body); END;
     INSERT INTO note VALUES (1, 'one')`,
    'DELETE FROM note; DROP VIEW api',
  );
  assert.match((await scene.undo({ tables: ['note'] })).join(), /write to the view api, which is missing/);
});

test('undo rebuilds, in several batches, a full-text index over a view that no trigger maintains', async () => {
  const scene = await play(
    `CREATE TABLE note (body); CREATE VIEW texts AS SELECT rowid AS id, upper(body) AS body FROM note;
     CREATE VIRTUAL TABLE search USING fts5(body, content=texts, content_rowid=id);
     WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 6000) INSERT INTO note SELECT 'tea w' || i FROM n;
     INSERT INTO search (search) VALUES ('rebuild')`,
    "DELETE FROM note WHERE body = 'tea w999'; UPDATE note SET body = 'tea w999' WHERE body = 'tea w998'",
    "INSERT INTO search (search) VALUES ('rebuild')",
  );
  assert.deepEqual(await scene.undo({ tables: ['note'] }), []);
  assert.deepEqual(await scene.rows("SELECT rowid FROM search('w998 OR w999')"), ['998', '999']);
  await scene.assertSound();
});

test('undo refuses to empty a contentless full-text index, but restores it along with the whole database', async () => {
  const scene = await play(
    "CREATE VIRTUAL TABLE search USING fts5(body, content=''); INSERT INTO search (rowid, body) VALUES (1, 'tea'); CREATE TABLE t (a)",
    "INSERT INTO search (search) VALUES ('delete-all'); INSERT INTO t VALUES (1)",
  );
  await assert.rejects(scene.undo({ tables: ['search'] }), /search: it is contentless.*nothing was changed/);
  assert.deepEqual(await scene.undo({ tables: ['t'] }), []);
  assert.deepEqual(
    (await scene.preview()).differences.map(({ table, type }) => [table, type]),
    [['search', 'fts5']],
  );
  await scene.undo();
  assert.deepEqual(await scene.rows("SELECT rowid FROM search('tea')"), ['1']);
});

test('an undo of a whole database detects every kind of difference', async () => {
  const setup = `CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO t VALUES (1); CREATE INDEX i ON t (id);
    CREATE VIEW v AS SELECT 1; CREATE TRIGGER g AFTER DELETE ON t BEGIN SELECT 1; END;
    CREATE VIRTUAL TABLE box USING rtree(id, a, b); INSERT INTO box VALUES (1, 2, 3)`;
  for (const [accident, expected] of [
    ['DROP INDEX i', 'index i gone'],
    ['DROP VIEW v; CREATE VIEW v AS SELECT 2', 'view v other'],
    ['CREATE TRIGGER h AFTER INSERT ON t BEGIN SELECT 1; END', 'trigger h new'],
    ['UPDATE box SET b = 4', 'table box same'],
    ['DELETE FROM sqlite_sequence', 'sequence t other'],
    ['PRAGMA user_version = 3', 'pragma user_version other'],
    ['PRAGMA application_id = 3', 'pragma application_id other'],
    ['VACUUM', undefined],
  ] as const) {
    const { differences } = await (await play(setup, accident)).preview();
    assert.deepEqual(
      differences.map(({ type = 'table', table, state }) => `${type} ${table} ${state}`),
      expected ? [expected] : [],
    );
  }
});

test('undo restores a table with its indexes, triggers, views, AUTOINCREMENT counter and statistics, and reports newer objects', async () => {
  const setup = `CREATE TABLE guest (id INTEGER PRIMARY KEY AUTOINCREMENT, name); CREATE UNIQUE INDEX one_name ON guest (name);
    CREATE VIEW names AS SELECT name FROM guest; CREATE TRIGGER g AFTER DELETE ON guest BEGIN SELECT 1; END;
    INSERT INTO guest (name) VALUES ('Ada'), ('Grace'); DELETE FROM guest WHERE id = 2; ANALYZE`;
  for (const missing of [false, true]) {
    for (const accident of ['DROP TABLE guest', 'DROP INDEX one_name; DROP TRIGGER g; DELETE FROM sqlite_sequence']) {
      const scene = await play(setup);
      const state = async (): Promise<string[][]> =>
        Promise.all(
          [SCHEMA, 'SELECT * FROM sqlite_sequence', 'SELECT * FROM sqlite_stat1'].map(sql => scene.rows(sql)),
        );
      const expected = await state();
      await scene.db.exec(`DROP VIEW names; ${accident}`);
      assert.deepEqual(await scene.undo({ tables: ['GUEST'], missing }), []);
      assert.deepEqual(await state(), expected);
    }
  }
  const scene = await play(
    setup,
    "CREATE INDEX newer ON guest (id, name); INSERT INTO guest (name) VALUES ('Alan'); PRAGMA user_version = 2",
  );
  assert.deepEqual(await scene.undo({ tables: ['guest'] }), [
    'the index newer on guest is newer than the restore point and will be kept',
    'the AUTOINCREMENT counter of guest stays at 3, so that no key is reused',
    'user_version stays at 2; it was 0 at the restore point',
  ]);
});

test('undo restores a single index, and reports newer rows that violate it', async () => {
  const setup =
    "CREATE TABLE guest (name); CREATE UNIQUE INDEX one_name ON guest (name); INSERT INTO guest VALUES ('Ada')";
  const scene = await play(setup, "DROP INDEX one_name; INSERT INTO guest VALUES ('Ada'), ('Alan')");
  await assert.rejects(
    scene.undo({ tables: ['one_name'] }),
    /UNIQUE constraint failed: guest.name; nothing was changed/,
  );
  assert.match((await scene.undo({ tables: ['guest'], missing: true })).join(), /one_name was not restored/);
  await scene.db.exec('DELETE FROM guest WHERE rowid = 1');
  await scene.undo({ tables: ['one_name'] });
  assert.deepEqual(await scene.rows('SELECT name FROM guest INDEXED BY one_name'), ['Ada', 'Alan']);
});

const shop = (key = 'INTEGER PRIMARY KEY', email = '', action = 'CASCADE'): string =>
  `CREATE TABLE customer (id ${key}, name, email ${email});
   CREATE TABLE invoice (id INTEGER PRIMARY KEY, customer REFERENCES customer ON DELETE ${action});
   CREATE TABLE line (invoice REFERENCES invoice ON DELETE CASCADE, item);
   INSERT INTO customer VALUES (1, 'Ada', 'a@'), (2, 'Grace', 'g@'); INSERT INTO invoice VALUES (7, 2); INSERT INTO line VALUES (7, 'tea')`;
const ALL = ['line', 'invoice', 'customer'];
const DELETE = 'DELETE FROM customer WHERE id = 2';
const SIGN_UP = "INSERT INTO customer (name, email) VALUES ('Alan', 'al@')";
const OWNERS = 'SELECT name, invoice.id FROM invoice JOIN customer ON customer.id = customer';

test('undo does not attach rows to a different parent that now has the same key', async () => {
  const scene = await play(shop(), DELETE, SIGN_UP);
  const left = await scene.undo({ tables: ALL, missing: true });
  assert.match(
    left.join('\n'),
    /^line: .* in invoice are missing: invoice 7, item 'tea'\ninvoice: .* reused keys .*: id 7\ncustomer: .* already in use: id 2$/,
  );
  await assert.rejects(scene.undo({ tables: ['invoice'] }), /1 row of invoice would refer to changed rows of customer/);
  await scene.db.exec('INSERT INTO invoice VALUES (8, 2)');
  await assert.rejects(
    scene.undo({ tables: ['customer'] }),
    /1 row of invoice would refer to changed rows of customer.*id 8/,
  );
  assert.deepEqual(await scene.rows(OWNERS), ['Alan|8']);
  assert.deepEqual(await scene.undo({ tables: ALL }), []);
  assert.deepEqual(await scene.rows(OWNERS), ['Grace|7']);
});

test('undo recognizes an edited parent row by its AUTOINCREMENT key, by a unique value, or with trustKeys', async () => {
  const edit = "DELETE FROM invoice; UPDATE customer SET name = 'G.' WHERE id = 2";
  for (const [setup, trustKeys, expected] of [
    [shop(), false, []],
    [shop(), true, ['G.|7']],
    [shop('INTEGER PRIMARY KEY AUTOINCREMENT'), false, ['G.|7']],
    [shop(undefined, 'UNIQUE'), false, ['G.|7']],
  ] as const) {
    const scene = await play(setup, edit);
    await scene.undo({ tables: ['invoice'], missing: true, trustKeys });
    assert.deepEqual(await scene.rows(OWNERS), expected);
  }
  const reset = await play(
    shop('INTEGER PRIMARY KEY AUTOINCREMENT'),
    'DELETE FROM customer; DELETE FROM sqlite_sequence',
    SIGN_UP,
    SIGN_UP,
  );
  await reset.undo({ tables: ['invoice'], missing: true });
  assert.deepEqual(await reset.rows(OWNERS), []);
});

test('undo does not attach rows to an identical-looking parent whose own parent has a reused key', async () => {
  for (const [columns, values, newValues] of [
    ['customer REFERENCES customer ON DELETE CASCADE, state', "'open'", "'open'"],
    ['customer UNIQUE REFERENCES customer ON DELETE CASCADE, iban', "'DE1'", "'FR2'"],
  ]) {
    const setup = `CREATE TABLE customer (id INTEGER PRIMARY KEY, name); CREATE TABLE account (id INTEGER PRIMARY KEY, ${columns});
      CREATE TABLE payment (id INTEGER PRIMARY KEY, account REFERENCES account ON DELETE CASCADE);
      INSERT INTO customer VALUES (1, 'Ada'), (2, 'Grace'); INSERT INTO account VALUES (1, 1, ${values}), (2, 2, ${values});
      INSERT INTO payment VALUES (6, 1), (7, 2)`;
    const scene = await play(
      setup,
      DELETE,
      `INSERT INTO customer (name) VALUES ('Alan'); INSERT INTO account VALUES (NULL, 2, ${newValues})`,
    );
    const left = await scene.undo({ tables: ['payment', 'account', 'customer'], missing: true });
    assert.match(left[0]!, /^payment: .* reused keys .*: id 7$/);
    await assert.rejects(
      scene.undo({ tables: ['payment'] }),
      /1 row of payment would refer to changed rows of account/,
    );
    assert.deepEqual(await scene.rows('SELECT id FROM payment'), ['6']);

    // SQLite cannot have assigned Ada's id again, because Grace has a higher one.
    const edited = await play(setup, "DELETE FROM payment; UPDATE customer SET name = 'A.' WHERE id = 1");
    assert.deepEqual(await edited.undo({ tables: ['payment'], missing: true }), []);
    assert.deepEqual(await edited.rows('SELECT id FROM payment'), ['6', '7']);
  }
});

const FILES = 'CREATE TABLE file (id INTEGER PRIMARY KEY, folder REFERENCES folder ON DELETE CASCADE)';

test('undo does not attach rows to identical-looking parents, even in a deep self-referencing hierarchy', async () => {
  const home = (id: number, name: string): string =>
    `INSERT INTO folder VALUES (${id}, NULL, '${name}'), (${id + 1}, ${id}, 'docs'), (${id + 2}, ${id + 1}, 'tax')`;
  const tree = `CREATE TABLE folder (id INTEGER PRIMARY KEY, parent REFERENCES folder ON DELETE CASCADE, name); ${FILES};
    ${home(1, 'Ada')}; ${home(4, 'Grace')}; INSERT INTO file VALUES (6, 3), (7, 6)`;
  const thread = (columns: string, key = 'id INTEGER PRIMARY KEY, name', options = ''): string =>
    `CREATE TABLE user (${key}) ${options}; INSERT INTO user VALUES (1, 'Ada'), (2, 'Grace'); ${FILES};
     CREATE TABLE folder (id INTEGER PRIMARY KEY, parent REFERENCES folder ON DELETE CASCADE, ${columns});
     INSERT INTO folder (parent, owner) VALUES (NULL, 1), (NULL, 2), (2, 1), (3, NULL); INSERT INTO file VALUES (6, 1), (7, 4)`;
  const owner = 'owner REFERENCES user ON DELETE CASCADE';
  const signUp = `DELETE FROM user WHERE id = 2; INSERT INTO user VALUES (2, 'Alan');
    INSERT INTO folder (parent, owner) VALUES (NULL, 2), (2, 1), (3, NULL)`;
  for (const [setup, accident] of [
    [tree, `DELETE FROM folder WHERE id = 4; ${home(4, 'Alan')}`],
    [thread(owner), signUp],
    [thread(`${owner}, editor DEFAULT 1 REFERENCES user`), signUp],
    [thread(owner, 'id TEXT PRIMARY KEY, name'), signUp],
    [thread(owner, 'id PRIMARY KEY, name', 'WITHOUT ROWID'), signUp],
  ] as const) {
    const scene = await play(setup, accident, 'DELETE FROM file');
    assert.match(
      (await scene.undo({ tables: ['file'], missing: true })).join(),
      /^file: .* reused keys .*: id 7$/,
      setup,
    );
    assert.deepEqual(await scene.rows('SELECT id FROM file'), ['6']);
    await assert.rejects(scene.undo({ tables: ['file'] }), /1 row of file would refer to changed rows of folder/);
  }

  // Grace's folders have higher ids and have existed all along, so Ada's folder was only renamed.
  const renamed = await play(tree, "DELETE FROM file; UPDATE folder SET name = 'A.' WHERE id = 1");
  assert.deepEqual(await renamed.undo({ tables: ['file'], missing: true }), []);
});

test('undo follows a long chain of parent rows', async () => {
  const chain =
    'WITH n(i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n WHERE i < 5000) INSERT INTO folder SELECT i, i - 1, 0 FROM n';
  const scene = await play(
    `CREATE TABLE folder (id INTEGER PRIMARY KEY, parent REFERENCES folder, name); ${FILES};
     INSERT INTO folder VALUES (1, NULL, 'Grace'); ${chain}; INSERT INTO file VALUES (7, 5000)`,
    `DELETE FROM folder; INSERT INTO folder VALUES (1, NULL, 'Alan'); ${chain}`,
  );
  assert.match((await scene.undo({ tables: ['file'], missing: true })).join(), /^file: .* reused keys .*: id 7$/);
});

test("undo does not treat a tenant's UUID as proof that a key was not reused", async () => {
  const tenant = "'0b5f3f0e-6f0a-4c53-9d53-1c1f6f6f2a10'";
  const scene = await play(
    `CREATE TABLE tenant (id PRIMARY KEY); CREATE TABLE user (tenant REFERENCES tenant, n, name, PRIMARY KEY (tenant, n));
     CREATE TABLE post (tenant, n, FOREIGN KEY (tenant, n) REFERENCES user ON DELETE CASCADE);
     INSERT INTO tenant VALUES (${tenant}); INSERT INTO user VALUES (${tenant}, 1, 'Grace'); INSERT INTO post VALUES (${tenant}, 1)`,
    `DELETE FROM user; INSERT INTO user VALUES (${tenant}, 1, 'Alan')`,
  );
  assert.match((await scene.undo({ tables: ['post'], missing: true })).join(), /^post: .* reused keys/);
});

test('undo skips or reports rows whose parent key may have been reused after an AUTOINCREMENT counter was lowered', async () => {
  const setup = `CREATE TABLE user (id INTEGER PRIMARY KEY AUTOINCREMENT, name, role); CREATE TABLE log (id INTEGER PRIMARY KEY AUTOINCREMENT);
    CREATE TABLE folder (id INTEGER PRIMARY KEY AUTOINCREMENT, user REFERENCES user ON DELETE CASCADE); ${FILES};
    INSERT INTO user VALUES (1, 'Ada', 'admin'), (2, 'Grace', 'admin'); INSERT INTO log VALUES (1);
    INSERT INTO folder VALUES (1, 1), (2, 2); INSERT INTO file VALUES (6, 1), (7, 2)`;
  const reuse = (reset: string, role: string): string =>
    `DELETE FROM user WHERE id = 2; ${reset}; INSERT INTO user VALUES (NULL, 'Alan', '${role}'); INSERT INTO folder VALUES (NULL, 2)`;
  const lower = 'UPDATE sqlite_sequence SET seq = 1';
  for (const [accident, note, files] of [
    [reuse(lower, 'guest'), /^file: some rows are skipped .*: id 7$/, ['6']],
    [reuse('DELETE FROM sqlite_sequence', 'admin'), /^file: some rows are skipped .*: id 7$/, ['6']],
    // An edit of Grace's name has exactly the same result.
    [reuse(lower, 'admin'), /^file: some restored rows .* sqlite_sequence was lowered .*: id 7$/, ['6', '7']],
    ["UPDATE user SET name = 'A.', role = 'guest' WHERE id = 1", /^$/, ['6', '7']],
  ] as const) {
    const scene = await play(setup, accident, 'DELETE FROM file');
    assert.match((await scene.undo({ tables: ['file'], missing: true })).join(), note);
    assert.deepEqual(await scene.rows('SELECT id FROM file'), files);
  }
  const exact = await play(setup, reuse(lower, 'admin'));
  assert.deepEqual((await exact.preview({ tables: ['file'], missing: true, trustKeys: true })).notes, []);
  assert.match(
    (await exact.undo({ tables: ['file'] })).join(),
    /^1 row of file .* sqlite_sequence was lowered .*: id 7$/,
  );
});

test('undo reports newer child rows of a restored parent if a lowered AUTOINCREMENT counter may have reused its key', async () => {
  const scene = await play(
    `CREATE TABLE user (id INTEGER PRIMARY KEY AUTOINCREMENT, name, role DEFAULT 0); CREATE TABLE file (id INTEGER PRIMARY KEY, user REFERENCES user);
     INSERT INTO user (name) VALUES ('Ada'), ('Grace')`,
    "DELETE FROM user WHERE id = 2; UPDATE sqlite_sequence SET seq = 1; INSERT INTO user (name) VALUES ('Alan')",
    'INSERT INTO file VALUES (7, 2)',
  );
  assert.match(
    (await scene.undo({ tables: ['user'] })).join(),
    /^1 row of file .* sqlite_sequence was lowered .*: id 7$/,
  );
});

test('undo recognizes an edited parent row after a migration has filled a new column in every row', async () => {
  const scene = await play(
    `CREATE TABLE user (id INTEGER PRIMARY KEY AUTOINCREMENT, name, visits); CREATE TABLE post (user REFERENCES user);
     INSERT INTO user VALUES (1, 'Ada', 0), (2, 'Ben', 0); INSERT INTO post VALUES (1), (2)`,
    'DELETE FROM post',
    'ALTER TABLE user ADD COLUMN handle',
    'UPDATE user SET handle = lower(name)',
    'UPDATE user SET visits = 1 WHERE id = 1',
  );
  await scene.undo({ tables: ['post'], missing: true });
  assert.deepEqual(await scene.rows('SELECT user FROM post'), ['1', '2']);
});

const blog = (key: string, action = 'CASCADE'): string =>
  `CREATE TABLE user (id INTEGER PRIMARY KEY ${key}, name, plan);
   CREATE TABLE blog (id INTEGER PRIMARY KEY, user REFERENCES user ON DELETE ${action});
   CREATE TABLE post (id INTEGER PRIMARY KEY, blog REFERENCES blog ON DELETE CASCADE);
   INSERT INTO user VALUES (1, 'Ada', 0), (2, 'Ben', 0), (3, 'Cy', 0); INSERT INTO blog VALUES (1, 1), (2, 2), (3, 3);
   INSERT INTO post VALUES (1, 1), (2, 2), (3, 3)`;

test('undo recognizes edited parent rows after every row was updated and one was changed back', async () => {
  const back = 'UPDATE user SET plan = 0 WHERE id = 3';
  for (const [key, table] of [
    ['AUTOINCREMENT', 'blog'],
    ['AUTOINCREMENT', 'post'],
    ['', 'post'],
  ] as const) {
    for (const updates of [
      ['UPDATE user SET plan = 1'],
      [1, 2, 3].map(id => `UPDATE user SET plan = 1 WHERE id = ${id}`),
      ['BEGIN; UPDATE user SET plan = 1; INSERT INTO blog VALUES (9, 3); COMMIT'],
    ]) {
      for (const isRevert of [false, true]) {
        const scene = await play(blog(key), `DELETE FROM ${table}`);
        await scene.endEntry();
        for (const sql of [...updates, back]) await scene.db.exec(sql);
        const notes = await (isRevert ? scene.revert() : scene.undo({ tables: ['blog', 'post'], missing: true }));
        assert.deepEqual([notes, await scene.rows('SELECT id FROM post')], [[], ['1', '2', '3']], updates.join());
      }
    }
  }
});

test('undo does not trust a parent row that has its old values again if a commit may have replaced it in between', async () => {
  const refill = "DELETE FROM user; INSERT INTO user (name, plan) VALUES ('Dee', 0), ('Eve', 0), ('Flo', 0)";
  for (const [action, accident] of [
    ['CASCADE', `BEGIN; ${refill}; INSERT INTO blog VALUES (1, 1); COMMIT`],
    ['SET NULL', `BEGIN; ${refill}; UPDATE blog SET user = 1 WHERE id = 1; COMMIT`],
  ] as const) {
    const scene = await play(
      blog('', action),
      accident,
      'DELETE FROM post',
      "UPDATE user SET name = 'Cy' WHERE id = 3",
    );
    assert.match((await scene.undo({ tables: ['post'], missing: true })).join(), /reused keys .*: id 1\b/, action);
    assert.deepEqual(await scene.rows('SELECT id FROM post WHERE id = 1'), []);
  }
});

test('a second revert does not identify parent rows by values that the first revert restored', async () => {
  const scene = await play(blog(''), 'DELETE FROM post WHERE id = 1', 'UPDATE user SET plan = 1 WHERE id = 3');
  await scene.endEntry();
  await scene.db.exec("UPDATE user SET name = name || '.' WHERE id < 3");
  await scene.revert();
  const posts = await scene.rows('SELECT id FROM post');
  await scene.revert();
  assert.deepEqual(await scene.rows('SELECT id FROM post'), posts);
});

test('undo detects an explicit AUTOINCREMENT key that is reused in a later commit, but not within the same commit', async () => {
  const replace = ['DELETE FROM user WHERE id = 1', "INSERT INTO user VALUES (1, 'Dee', 0)"];
  for (const [commits, blogs] of [
    [replace, ['2', '3']],
    // These two commits change the same rows in the same way.
    [[`BEGIN; ${replace.join(';')}; COMMIT`], ['1', '2', '3']],
    [["BEGIN; DELETE FROM blog WHERE id = 1; UPDATE user SET name = 'Dee' WHERE id = 1; COMMIT"], ['1', '2', '3']],
  ] as const) {
    const scene = await play(blog('AUTOINCREMENT'), ...commits);
    await scene.undo({ tables: ['blog'], missing: true });
    assert.deepEqual(await scene.rows('SELECT id FROM blog'), blogs, commits.join());
  }
});

test('undo compares parent rows by a column even if it was renamed', async () => {
  const scene = await play(
    `CREATE TABLE user (id INTEGER PRIMARY KEY, name); CREATE TABLE file (id INTEGER PRIMARY KEY, user REFERENCES user);
     INSERT INTO user VALUES (1, 'Ada'), (2, 'Grace'); INSERT INTO file VALUES (6, 1), (7, 2)`,
    'DELETE FROM file; DELETE FROM user WHERE id = 2; ALTER TABLE user RENAME name TO title',
    "INSERT INTO user (title) VALUES ('Alan')",
  );
  assert.match((await scene.undo({ tables: ['file'], missing: true })).join(), /reused keys .*: id 7$/);
  assert.deepEqual(await scene.rows('SELECT id FROM file'), ['6']);
});

test('undo restores rows whose ancestors refer to each other', async () => {
  const scene = await play(
    `CREATE TABLE team (id INTEGER PRIMARY KEY, head REFERENCES person); CREATE TABLE task (person REFERENCES person);
     CREATE TABLE person (id INTEGER PRIMARY KEY, team REFERENCES team, boss REFERENCES person);
     INSERT INTO team VALUES (1, NULL); INSERT INTO person VALUES (1, 1, 1); UPDATE team SET head = 1; INSERT INTO task VALUES (1)`,
    'DELETE FROM task',
  );
  assert.deepEqual(await scene.undo({ tables: ['task'], missing: true }), []);
  assert.deepEqual(await scene.rows('SELECT person FROM task'), ['1']);
});

test('undo reverts an UPDATE without WHERE on a parent table that has new child rows', async () => {
  const scene = await play(shop(), "UPDATE customer SET name = 'x'; INSERT INTO invoice VALUES (8, 2), (9, 1)");
  assert.match((await scene.undo({ tables: ['customer'] })).join(), /2 rows of invoice .*: id 8; id 9/);
  assert.deepEqual(await scene.rows(OWNERS), ['Grace|7', 'Grace|8', 'Ada|9']);
});

test('undo skips the children of a row that cannot be restored because of an expression index', async () => {
  const scene = await play(
    `${shop()}; CREATE UNIQUE INDEX one_email ON customer (lower(email))`,
    `${DELETE}; INSERT INTO customer VALUES (3, 'Grace', 'G@')`,
  );
  assert.equal((await scene.undo({ tables: ALL, missing: true })).length, 3);
  assert.deepEqual(await scene.rows('SELECT count(*) FROM invoice UNION ALL SELECT count(*) FROM line'), ['0', '0']);
});

test('undo reports rows that a cascade has deleted or changed', async () => {
  assert.deepEqual(await (await play(shop(), DELETE)).undo({ tables: ['customer'], missing: true }), [
    'invoice has lost 1 row that referred to customer (restore invoice too): id 7',
    "line has lost 1 row that referred to invoice (restore line too): invoice 7, item 'tea'",
  ]);
  assert.deepEqual(await (await play(shop(undefined, '', 'SET NULL'), DELETE)).undo({ tables: ['customer'] }), [
    'invoice has changed the foreign key of 1 row that referred to customer (restore invoice too): id 7',
  ]);
});

test('undo refuses to leave dangling references unless forced', async () => {
  const scene = await play(shop(), `${SIGN_UP}; INSERT INTO invoice VALUES (8, 3)`);
  const message = '1 row of invoice would refer to rows missing from customer: id 8';
  assert.equal((await scene.preview({ tables: ['customer'] })).refusal?.message, message);
  await assert.rejects(scene.undo({ tables: ['customer'] }), { committed: false, hint: /^restore invoice too/ });
  await scene.assertSound();
  assert.deepEqual(await scene.undo({ tables: ['customer'], force: true }), [
    `the undo was forced even though ${message}`,
  ]);
  assert.deepEqual(await scene.rows('SELECT count(*) FROM customer'), ['2']);
});

test('undo checks every row when it restores a foreign key whose parent table was renamed', async () => {
  const scene = await play(shop(), 'ALTER TABLE customer RENAME TO client');
  await assert.rejects(
    scene.undo({ tables: ['invoice'] }),
    /1 row of invoice would refer to rows missing from customer/,
  );
});

test('undo ignores broken foreign keys and views of unrelated tables', async () => {
  const scene = await play(
    `CREATE TABLE tag (name); CREATE TABLE old (tag REFERENCES tag (name), b REFERENCES nowhere); CREATE VIEW v AS SELECT * FROM nowhere;
     CREATE TABLE guest (name); INSERT INTO guest VALUES (1)`,
    'DROP TABLE guest',
  );
  assert.deepEqual(await scene.undo({ tables: ['guest', 'tag'], missing: true }), []);
});

test('undo reports the new name of a renamed table, and succeeds once the table has its old name again', async () => {
  const scene = await play(
    'CREATE TABLE guest (name); CREATE INDEX by_name ON guest (name); INSERT INTO guest VALUES (1)',
    'DELETE FROM guest; ALTER TABLE guest RENAME TO guest_old',
  );
  const hint = /ALTER TABLE "guest_old" RENAME TO "guest"/;
  await assert.rejects(scene.undo({ tables: ['guest'] }), { message: /by_name now belongs to guest_old/, hint });
  await scene.db.exec(hint.source);
  assert.deepEqual(await scene.undo({ tables: ['guest'], missing: true }), []);
  assert.deepEqual(await scene.rows('SELECT name FROM guest'), ['1']);
});

test('undo refuses to restore a table definition that would break newer views, triggers, foreign keys or full-text indexes', async () => {
  for (const [newer, message] of [
    ['CREATE VIEW v AS SELECT b FROM t', /reading the view v would fail: no such column: b/],
    ['CREATE TRIGGER g AFTER DELETE ON u BEGIN UPDATE t SET b = 1; END', /writing to u would fail: no such column: b/],
    [
      'CREATE UNIQUE INDEX i ON t (b); CREATE TABLE c (b REFERENCES t (b))',
      /writing to c would fail: foreign key mismatch/,
    ],
    [
      'CREATE VIRTUAL TABLE s USING fts5(b); CREATE TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO s VALUES (new.b); END',
      /would remove the trigger g, which keeps s up to date/,
    ],
  ] as const) {
    const scene = await play('CREATE TABLE t (a); CREATE TABLE u (a)', `ALTER TABLE t ADD COLUMN b; ${newer}`);
    const before = await scene.rows(SCHEMA);
    await assert.rejects(scene.undo({ tables: ['t'] }), message);
    assert.deepEqual(await scene.rows(SCHEMA), before);
  }
});

test('undo restores unusual values, names and keys exactly, and only once', async () => {
  const values = `(CAST(x'610062' AS TEXT), 1), (CAST(x'ff' AS TEXT), 1.0), (x'', -9223372036854775808), ('', 9e999), ('A, b', x'74')`;
  for (const definition of [
    '("a""b", "order")',
    '("a""b" PRIMARY KEY ON CONFLICT REPLACE, "order" DATETIME)',
    '("a""b", "order", PRIMARY KEY ("a""b" COLLATE NOCASE DESC, "order")) WITHOUT ROWID',
    '("a""b", "order", rowid, oid)',
  ]) {
    for (const missing of [false, true]) {
      const scene = await play(
        `CREATE TABLE "t 1" ${definition}; INSERT INTO "t 1" ("a""b", "order") VALUES ${values}`,
      );
      const content = 'SELECT typeof("a""b"), hex("a""b"), quote("order") FROM "t 1" ORDER BY 1, 2';
      const expected = await scene.rows(content);
      assert.deepEqual((await scene.preview()).differences, []);
      await scene.db.exec(`DELETE FROM "t 1" WHERE "order" IS NOT x'74' AND hex("a""b") <> 'FF'; VACUUM`);
      for (let i = 0; i < 2; i++) assert.deepEqual(await scene.undo({ tables: ['t 1'], missing }), []);
      assert.deepEqual(await scene.rows(content), expected, definition);
    }
  }
  const keyless = await play(
    'CREATE TABLE t (rowid, oid, _rowid_); INSERT INTO t VALUES (1, 2, 3)',
    'UPDATE t SET oid = 0',
  );
  await keyless.undo({ tables: ['t'] });
  assert.deepEqual(await keyless.rows('SELECT * FROM t'), ['1|2|3']);
});

test('undo finds rows by their keys without scanning the table', async () => {
  for (const key of ['a', 'a COLLATE NOCASE', 'a, b', 'b DESC, a']) {
    const scene = await play(`CREATE TABLE w (a TEXT, b INT, c, PRIMARY KEY (${key})) WITHOUT ROWID`);
    const { database } = scene.target;
    const server = await connectToLeader({ host: nodejsHost(), servers: cluster.servers, database: database });
    const table = (await readSchema(serverReader(server))).table('w')!;
    server.close();
    const ids = Array.from({ length: 250 }, (_, i) => toRowId(table.key.map(() => BigInt(i))));
    assert.match(
      (await scene.rows(`EXPLAIN QUERY PLAN SELECT * FROM ${rowsByIdSql(table, ids)}`)).join(),
      /SEARCH t USING PRIMARY KEY/,
      key,
    );
  }
});

test('undo creates an index after its commit if building it would exceed the time limit inside a transaction', async t => {
  const slow = await TestCluster.start(t, 1, { engine: { ...TIMED_PATHS, maxStepMs: 250 } });
  const scene = await UndoScene.play(
    slow,
    `CREATE TABLE t (a); WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000) INSERT INTO t SELECT i FROM n;
     CREATE INDEX costly ON t (length(hex(zeroblob(100000 + a))));
     CREATE TABLE large (b); INSERT INTO large SELECT zeroblob(1000000) FROM t LIMIT 17`,
    'DROP INDEX costly; DELETE FROM large',
  );
  // Without its record, a transaction cannot move to a runner. Older leaders keep none of a large one.
  t.mock.method(TransactionRecord.prototype, 'add', function (this: TransactionRecord) {
    this.drop();
  });
  await assert.rejects(
    scene.db.transaction(async tx => {
      // This drops the record. A slow statement would move the transaction before that.
      await tx.exec('INSERT INTO large VALUES (1)');
      await tx.exec('CREATE INDEX other ON t (length(hex(zeroblob(100000 + a))))');
    }),
    /maxStepMs/,
  );
  assert.deepEqual(await scene.undo({ tables: ['costly', 'large'] }), []);
  assert.deepEqual(await scene.rows("SELECT name FROM sqlite_schema WHERE type = 'index'"), ['costly']);
});
