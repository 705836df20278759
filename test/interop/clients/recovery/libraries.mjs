/**
 * One interface for all libraries. Outside a transaction, `read()` runs a query, and `write(texts)` inserts notes with one
 * call. `transaction(work)` runs the library's transaction, and passes `work` a function that inserts a note. `work` must be
 * synchronous if `isBlocking`.
 */

const INSERT = 'INSERT INTO note (text) VALUES (?)';
const SELECT = 'SELECT * FROM note';
const insertAll = texts => `INSERT INTO note (text) VALUES ${texts.map(() => '(?)').join()}`;
const rowsOf = texts => texts.map(text => ({ text }));

async function drizzleTable() {
  const { integer, sqliteTable, text } = await import('drizzle-orm/sqlite-core');
  return sqliteTable('note', { id: integer().primaryKey(), text: text() });
}

export async function onDrizzle(db, { isBlocking = false } = {}) {
  const note = await drizzleTable();
  return {
    isBlocking,
    read: () => db.select().from(note).all(),
    write: texts => db.insert(note).values(rowsOf(texts)).run(),
    transaction: work => db.transaction(tx => work(text => tx.insert(note).values({ text }).run())),
    close: () => db.$client.close(),
  };
}

export const onKysely = db => ({
  read: () => db.selectFrom('note').selectAll().execute(),
  write: texts => db.insertInto('note').values(rowsOf(texts)).execute(),
  transaction: work => db.transaction().execute(tx => work(text => tx.insertInto('note').values({ text }).execute())),
  close: () => db.destroy(),
});

export const onKnex = db => ({
  read: () => db('note').select(),
  write: texts => db('note').insert(rowsOf(texts)),
  transaction: work => db.transaction(tx => work(text => tx('note').insert({ text }))),
  close: () => db.destroy(),
});

export const onPrisma = prisma => ({
  read: () => prisma.note.findMany(),
  write: texts => prisma.$executeRawUnsafe(insertAll(texts), ...texts),
  transaction: work =>
    prisma.$transaction(tx => work(text => tx.note.create({ data: { text } })), { maxWait: 30_000, timeout: 30_000 }),
  close: () => prisma.$disconnect(),
});

export const mikroOrmEntities = EntitySchema => [
  new EntitySchema({
    name: 'Note',
    properties: { id: { type: 'integer', primary: true }, text: { type: 'string' } },
  }),
];

export const onMikroOrm = orm => ({
  read: () => orm.em.fork().findAll('Note'),
  write: texts => orm.em.fork().insertMany('Note', rowsOf(texts)),
  transaction: work => orm.em.fork().transactional(em => work(text => em.insert('Note', { text }))),
  close: () => orm.close(),
});

export const typeOrmEntities = EntitySchema => [
  new EntitySchema({
    name: 'note',
    columns: { id: { type: Number, primary: true, generated: true }, text: { type: String } },
  }),
];

export const onTypeOrm = source => ({
  read: () => source.manager.find('note'),
  // One statement for each row, in a transaction that TypeORM begins unless it believes that one is open.
  write: texts => source.manager.save('note', rowsOf(texts)),
  transaction: work => source.transaction(manager => work(text => manager.save('note', { text }))),
  close: () => source.destroy(),
});

export function onSequelize(db) {
  const Note = db.define('note', { text: 'TEXT' }, { tableName: 'note', timestamps: false });
  return {
    read: () => Note.findAll(),
    async write(texts) {
      // Sequelize turns foreign keys on only once for each connection, and does not wait for the result.
      const { foreign_keys: isOn } = await db.query('PRAGMA foreign_keys', { type: 'SELECT', plain: true });
      if (isOn !== 1) throw new Error('foreign keys are off');
      await Note.bulkCreate(rowsOf(texts));
    },
    transaction: work => db.transaction(transaction => work(text => Note.create({ text }, { transaction }))),
    close: () => db.close(),
  };
}

export const onLibsqlClient = client => ({
  read: () => client.execute(SELECT),
  write: texts => client.execute({ sql: insertAll(texts), args: texts }),
  async transaction(work) {
    const tx = await client.transaction('write');
    try {
      await work(text => tx.execute({ sql: INSERT, args: [text] }));
      await tx.commit();
    } finally {
      tx.close();
    }
  },
  close: () => client.close(),
});

export const onServerless = db => ({
  read: async () => (await db.prepare(SELECT)).all(),
  write: async texts => (await db.prepare(insertAll(texts))).run(texts),
  transaction: work => db.transaction(() => work(async text => (await db.prepare(INSERT)).run([text])))(),
  close: () => db.close(),
});

/** Also for `libsql`, whose connection the application may replace. */
export const onBetterSqlite3 = (getDb, transaction = work => getDb().transaction(work)()) => ({
  isBlocking: true,
  read: () => getDb().prepare(SELECT).all(),
  write: texts => getDb().prepare(insertAll(texts)).run(texts),
  transaction: work => transaction(() => work(text => getDb().prepare(INSERT).run([text]))),
  close: () => getDb().close(),
});

export const onNodeSqlite = db => ({
  isBlocking: true,
  read: () => db.prepare(SELECT).all(),
  write: texts => db.prepare(insertAll(texts)).run(...texts),
  transaction(work) {
    db.exec('BEGIN');
    try {
      work(text => db.prepare(INSERT).run(text));
      db.exec('COMMIT');
    } finally {
      if (db.isTransaction) db.exec('ROLLBACK');
    }
  },
  close: () => db.close(),
});
