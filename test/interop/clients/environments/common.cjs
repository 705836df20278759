// The test that runs in every pool and environment. `load` is the test file's `require` or `import`.
module.exports = async (load, expect) => {
  // As a setup file would. The shell names another directory.
  process.env.DQLITE_DIRECTORY = 'test-data';
  const blobs = [new Uint8Array([1, 2]), Buffer.from([1, 2])];

  const { createTestDatabase } = await load('dqlite-node/testing');
  const db = await createTestDatabase({ migrations: 'migrations' });
  for (const blob of blobs) await db.transaction(tx => tx.sql`INSERT INTO note VALUES ('a', ${new Date(0)}, ${blob})`);
  const { signal } = new AbortController();
  const rows = await db.query('SELECT DISTINCT date(at) AS day, data FROM note', [], { signal });
  expect(rows.map(({ day, data }) => [day, ...data])).toEqual([['1970-01-01', 1, 2]]);
  await db.close();

  const { Node } = await load('dqlite-node');
  const { connect, DqliteError } = await load('dqlite-node/client');
  const node = await Node.start({ address: '127.0.0.1:0', directory: 'embedded' });
  const remote = await connect({ servers: [node.boundAddress], database: 'app' });
  for (const client of [remote, await node.connect('app', { reads: 'local' })]) {
    for (const blob of blobs) expect(await client.sql`SELECT hex(${blob}) AS hex`).toEqual([{ hex: '0102' }]);
    await expect(client.exec('DROP TABLE missing')).rejects.toBeInstanceOf(DqliteError);
    await client.close();
  }
  await node.close();

  const sync = await load('dqlite-node/sync');
  const Database = sync.default ?? sync;
  for (const name of [':memory:', 'app.db']) {
    const file = new Database(name).exec('CREATE TABLE t (data)');
    file.function('blob', i => blobs[i]);
    file.table('blobs', {
      columns: ['data'],
      *rows() {
        for (const blob of blobs) yield [blob];
      },
    });
    for (const data of blobs) file.prepare('INSERT INTO t VALUES (:data)').run({ data });
    file.exec('INSERT INTO t VALUES (blob(0)), (blob(1)); INSERT INTO t SELECT * FROM blobs');
    expect(Buffer.isBuffer(file.prepare('INSERT INTO t VALUES (?) RETURNING data').get(blobs[0]).data)).toBe(true);
    for (const content of [file.serialize(), new Uint8Array(file.serialize())])
      expect(new Database(content).prepare("SELECT count(*) FROM t WHERE data = x'0102'").pluck().get()).toBe(7);
    await file.backup('backup.db');
    file.close();
  }
  new sync.DatabaseSync(new URL('file:///url.db')).close();
};
