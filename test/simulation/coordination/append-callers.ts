/** Appends rows with `optimistic: true`, in the ways after which the highest id of a topic must be its latest row. */

import assert from 'node:assert/strict';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { Client, Transaction } from '../../../src/client/index.ts';
import type { Instance, Stage } from './instance.ts';

/** A trigger's rowids are never reserved, so `appended` is in commit order. */
const appendedTable = (name: string, key = 'id INTEGER PRIMARY KEY,'): string => `
  CREATE TABLE ${name} (${key} topic, value);
  CREATE TRIGGER ${name}_appended AFTER INSERT ON ${name} BEGIN
    INSERT INTO appended VALUES ('${name}', new.topic, new.rowid);
  END`;

/** The ways in which a full-text table can store its rows. The pre-update hook sees each of them differently. */
const FULL_TEXT_TABLES: Readonly<Record<string, string>> = {
  stored_text: '',
  contentless_text: ", content = '', contentless_delete = 1",
  unsized_text: ", content = '', columnsize = 0",
};

const fullTextTable = ([name, options]: [string, string]): string => `
  CREATE VIRTUAL TABLE ${name} USING fts5 (body ${options});
  INSERT INTO ${name} (rowid, body) VALUES (1, 'text');
  ${appendedTable(`${name}_log`)}`;

export const APPENDS: string = `
  CREATE TABLE appended (name, topic, id);
  ${['outbox', 'ledger', 'history', 'job_log', 'mail', 'article'].map(name => appendedTable(name)).join(';')};
  ${appendedTable('star_log', '')};
  ${Object.entries(FULL_TEXT_TABLES).map(fullTextTable).join(';')};
  CREATE VIRTUAL TABLE article_text USING fts5 (topic, content = article, content_rowid = id);
  CREATE TRIGGER article_indexed AFTER INSERT ON article BEGIN
    INSERT INTO article_text (rowid, topic) VALUES (new.id, new.topic);
  END;
  CREATE TABLE ticket (id INTEGER PRIMARY KEY, status);
  INSERT INTO ticket VALUES (0, 0), (1, 0);
  CREATE TABLE payment (amount);
  CREATE TABLE subtotal (id INTEGER PRIMARY KEY, value);
  CREATE TABLE star (topic UNIQUE);
  CREATE TABLE job (topic);
  CREATE TRIGGER job_created AFTER INSERT ON job BEGIN INSERT INTO job_log (topic) VALUES (new.topic); END`;

const CALLS_PER_BURST = 4;

const append = (tx: Transaction, table: string, topic: number, value = 0): PromiseLike<unknown> =>
  tx.query(`INSERT INTO ${table} (topic, value) VALUES (?, ?) RETURNING rowid`, [topic, value]);

/** Each depends on one of the conditions in the design rules, "Rowid sequences". */
const PATTERNS: readonly ((tx: Transaction, call: number) => PromiseLike<unknown>)[] = [
  async (tx, call) => {
    await tx.exec('INSERT INTO outbox (topic) VALUES (0)');
    return (await tx.exec('INSERT INTO job_log (topic) VALUES (?)', [call])).lastInsertId;
  },
  async (tx, call) => {
    const [last] = await tx.query<{ value: number }>('SELECT value FROM ledger ORDER BY id DESC LIMIT 1');
    await append(tx, 'ledger', 0, (last?.value ?? 0) + (call % 3) - 1);
  },
  async (tx, call) => {
    if (call % CALLS_PER_BURST === 0) await tx.exec('INSERT INTO job VALUES (?)', [call]);
    if (call % CALLS_PER_BURST === 1) for (let i = 0; i < 3; i++) await tx.query('SELECT 1');
    await append(tx, 'job_log', call);
  },
  async (tx, call) => {
    await tx.exec('UPDATE ticket SET status = ? WHERE id = ?', [call % 3, call % 2]);
    await append(tx, 'history', call % 2);
  },
  async tx => {
    await tx.exec('INSERT INTO payment VALUES (1)');
    return (await tx.exec('INSERT INTO subtotal (value) VALUES ((SELECT sum(amount) FROM payment))')).lastInsertId;
  },
  async tx => {
    const { rowsAffected } = await tx.exec('DELETE FROM star WHERE topic = 0');
    if (rowsAffected === 0) await tx.exec('INSERT INTO star VALUES (0)');
    await append(tx, 'star_log', 0);
  },
  tx => tx.batch(['INSERT INTO article (topic) VALUES (-1)', 'INSERT INTO mail (topic) VALUES (0)']),
  tx => tx.query('INSERT INTO mail (topic) VALUES (1) RETURNING (SELECT id FROM ticket)'),
  (tx, call) => append(tx, 'article', call),
  ...['stored_text', 'contentless_text'].map(table => async (tx: Transaction) => {
    await tx.exec(`UPDATE ${table} SET body = 'text' WHERE rowid = 1`);
    await append(tx, `${table}_log`, 0);
  }),
  async tx => {
    await tx.batch([
      "INSERT INTO unsized_text (unsized_text, rowid, body) VALUES ('delete', 1, 'text')",
      "INSERT INTO unsized_text (rowid, body) VALUES (1, 'text')",
    ]);
    await append(tx, 'unsized_text_log', 0);
  },
];

export class AppendCallers {
  readonly #stage: Stage;
  #callCount = 0;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  async run(instance: Instance): Promise<void> {
    const { random } = this.#stage;
    const db = instance.newClient({ optimistic: true });
    while (!this.#stage.isOver) {
      const pattern = random.pick(PATTERNS);
      await Promise.all(Array.from({ length: CALLS_PER_BURST }, () => this.#call(instance, db, pattern)));
      await instance.sleep(random.float() * 600);
    }
  }

  async #call(instance: Instance, db: Client, pattern: (typeof PATTERNS)[number]): Promise<void> {
    const { random } = this.#stage;
    const call = this.#callCount++;
    try {
      await db.transaction(async tx => {
        await pattern(tx, call);
        await instance.sleep(random.float() * random.pick([0, 80]));
        this.#stage.committing(instance);
      });
      this.#stage.count('append: committed');
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code === 'USAGE' || error.sqliteName === 'SQLITE_ERROR') throw error;
    }
  }

  async verify(db: Client): Promise<void> {
    // Fails unless the index has each article under its final id.
    await db.exec("INSERT INTO article_text (article_text, rank) VALUES ('integrity-check', 1)");
    const subtotals = await db.query<{ value: number }>('SELECT value FROM subtotal ORDER BY id');
    assert.ok(
      subtotals.every(({ value }, i) => value === i + 1),
      'a newer subtotal has an older id',
    );
    const hidden = await db.query<{ name: string }>(`SELECT DISTINCT name FROM (
      SELECT name, id < lag(id) OVER (PARTITION BY name, topic ORDER BY rowid) AS isHidden FROM appended) WHERE isHidden`);
    assert.ok(
      hidden.length === 0,
      `a newer row hides below an older one in ${hidden.map(({ name }) => name).join(', ')}`,
    );
  }
}
