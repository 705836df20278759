/** Random schemas with everything that can belong to a table, and random accidents for them. */

import type { SeededRandom } from '../../../src/base/lib/random.ts';

const KEYS = {
  rowid: 'id INTEGER PRIMARY KEY',
  counted: 'id INTEGER PRIMARY KEY AUTOINCREMENT',
  text: 'id TEXT PRIMARY KEY COLLATE NOCASE',
  clustered: 'id INT NOT NULL PRIMARY KEY',
  none: 'id INT',
} as const;
const ACTIONS = ['ON DELETE CASCADE', 'ON DELETE CASCADE ON UPDATE CASCADE', 'ON DELETE SET NULL', ''];
const INDEXES = ['external', 'partial', 'contentless', 'deletable', 'copy', 'shared', 'rtree'] as const;
const WORDS = ['green', 'black', 'white', 'tea', 'milk', 'rice'];

/** Each row has a `tag` that no other row ever has, and the tag of its parent: so a test can tell rows with the same key apart. */
export interface RandomTable {
  readonly name: string;
  readonly key: keyof typeof KEYS;
  readonly parent: RandomTable | undefined;
  readonly indexes: readonly RandomIndex[];
}

export interface RandomIndex {
  readonly name: string;
  readonly kind: (typeof INDEXES)[number];
  /** Two queries whose rows are equal while the index matches its table. */
  readonly has: string;
  readonly wants: string;
}

export class RandomSchema {
  readonly tables: RandomTable[] = [];
  readonly setup: string[] = [
    'CREATE TABLE audit (what)',
    'CREATE VIRTUAL TABLE everything USING fts5(source UNINDEXED, tag UNINDEXED, body)',
    "CREATE VIRTUAL TABLE doc USING fts5(body); INSERT INTO doc VALUES ('green tea'), ('black tea')",
    'CREATE VIRTUAL TABLE box USING rtree(id, low, high, +label); INSERT INTO box VALUES (1, 0.1, 2.7, 1), (2, 3, 4, 2)',
  ];
  readonly #random: SeededRandom;
  #tags = 0;

  constructor(random: SeededRandom) {
    this.#random = random;
    for (let count = 2 + random.below(3); count > 0; count--) this.#addTable();
    for (const table of this.tables)
      for (let rows = random.below(7); rows > 0; rows--) this.setup.push(this.#insert(table));
  }

  /** Returns a statement that an application or a careless operator might run. It may fail. */
  accident(): string {
    const table = this.#random.pick(this.tables);
    const { name } = table;
    const index = this.#random.pick([...table.indexes.map(({ name: own }) => own), 'doc', 'box']);
    const some = this.#random.pick(['1', 'unicode(substr(tag, -1)) % 2', `id = (SELECT max(id) FROM ${name})`]);
    const usual = [
      () => `DELETE FROM ${name} WHERE ${some}`,
      () => `UPDATE ${name} SET body = '${this.#words()}' WHERE ${some}`,
      () => this.#insert(table),
      () => this.#insert(table),
    ];
    const rare = [
      `DROP TABLE ${name}`,
      `DROP INDEX ${name}_body`,
      `DROP VIEW ${name}_view`,
      `DROP TRIGGER ${name}_audit`,
      `DROP TRIGGER ${name}_${index}_${this.#random.pick(['insert', 'update', 'delete'])}`,
      `DROP TABLE ${index}`,
      `DELETE FROM ${index} WHERE rowid % 2`,
      `INSERT INTO ${index} (${index}) VALUES ('delete-all')`,
      `INSERT INTO doc VALUES ('${this.#words()}')`,
      'UPDATE box SET high = high + 1.3',
      `ALTER TABLE ${name} ADD COLUMN extra DEFAULT 1`,
      `ALTER TABLE ${name} RENAME TO ${name}_old`,
      `CREATE INDEX ${name}_newer ON ${name} (tag)`,
      'PRAGMA user_version = 7',
    ];
    return this.#random.below(4) === 0 ? this.#random.pick(rare) : this.#random.pick(usual)();
  }

  #words(): string {
    return `${this.#random.pick(WORDS)} ${this.#random.pick(WORDS)}`;
  }

  #maybe(sql: string): string {
    return this.#random.below(2) === 0 ? sql : '';
  }

  #addTable(): void {
    const name = `t${this.tables.length}`;
    const key = this.#random.pick(Object.keys(KEYS) as RandomTable['key'][]);
    const indexes: RandomIndex[] = [];
    const table: { -readonly [Name in keyof RandomTable]: RandomTable[Name] } = {
      name,
      key,
      parent: undefined,
      indexes,
    };
    this.tables.push(table);
    table.parent = this.#random.pick([...this.tables.filter(other => other.key !== 'none'), undefined]);
    const reference = table.parent === undefined ? '' : `REFERENCES ${table.parent.name} ${this.#random.pick(ACTIONS)}`;
    const generated = this.#maybe(`, size AS (length(body)) ${this.#random.pick(['STORED', 'VIRTUAL'])}`);
    const columns = `${KEYS[key]}, tag TEXT ${this.#maybe('UNIQUE')}${generated}, body TEXT, parent ${reference}, parent_tag`;
    this.setup.push(
      `CREATE TABLE ${name} (${columns}) ${key === 'clustered' ? 'WITHOUT ROWID' : ''}`,
      this.#maybe(`CREATE INDEX ${name}_body ON ${name} (body)`),
      this.#maybe(`CREATE VIEW ${name}_view AS SELECT tag, body FROM ${name}`),
      this.#maybe(`CREATE TRIGGER ${name}_audit AFTER INSERT ON ${name} BEGIN INSERT INTO audit VALUES (new.tag); END`),
    );
    for (const kind of INDEXES) if (this.#random.below(4) === 0) indexes.push(this.#addIndex(table, kind));
  }

  #addIndex({ name: table, key }: RandomTable, kind: RandomIndex['kind']): RandomIndex {
    const name = kind === 'shared' ? 'everything' : `${table}_${kind}`;
    const id = key === 'text' || key === 'none' ? 'rowid' : 'id';
    const only = (row: string): string => (kind === 'partial' ? ` WHERE ${row}body < 'milk'` : '');
    let insert = `INSERT INTO ${name} (rowid, body) SELECT new.${id}, new.body${only('new.')}`;
    let remove = `INSERT INTO ${name} (${name}, rowid, body) SELECT 'delete', old.${id}, old.body${only('old.')}`;
    let has = WORDS.map(word => `SELECT rowid, '${word}' FROM ${name}('${word}')`).join(' UNION ');
    let wants = WORDS.map(
      word =>
        `SELECT ${id}, '${word}' FROM (SELECT ${id} AS ${id}, body FROM ${table}${only('')}) WHERE body LIKE '%${word}%'`,
    ).join(' UNION ');
    const external = `fts5(body, content=${table}, content_rowid=${id})`;
    const module = {
      ...{ external, partial: external, contentless: "fts5(body, content='')", copy: 'fts5(body)', shared: undefined },
      ...{ deletable: "fts5(body, content='', contentless_delete=1)", rtree: 'rtree(id, low, high)' },
    }[kind];
    if (kind === 'deletable' || kind === 'copy' || kind === 'rtree')
      remove = `DELETE FROM ${name} WHERE rowid = old.${id}`;
    if (kind === 'rtree') {
      insert = `INSERT INTO ${name} VALUES (new.${id}, 0, unicode(new.body))`;
      [has, wants] = [`SELECT id, CAST(high AS INT) FROM ${name}`, `SELECT ${id}, unicode(body) FROM ${table}`];
    } else if (kind === 'shared') {
      insert = `INSERT INTO everything VALUES ('${table}', new.tag, new.body)`;
      remove = 'DELETE FROM everything WHERE tag = old.tag';
      [has, wants] = [`SELECT tag, body FROM everything WHERE source = '${table}'`, `SELECT tag, body FROM ${table}`];
    }
    const trigger = (event: string, body: string): string =>
      `CREATE TRIGGER ${table}_${name}_${event} AFTER ${event} ON ${table} BEGIN ${body}; END`;
    this.setup.push(
      module === undefined ? '' : `CREATE VIRTUAL TABLE ${name} USING ${module}`,
      trigger('insert', insert),
      trigger('delete', `${remove}${this.#maybe('; INSERT INTO audit VALUES (old.tag)')}`),
      trigger('update', `${remove}; ${insert}`),
    );
    return { name, kind, has, wants };
  }

  /** Takes the key after the highest one, so the keys of deleted rows are reused. */
  #insert({ name, key, parent }: RandomTable): string {
    const next = `(SELECT coalesce(max(id + 0), 0) + 1 FROM ${name})`;
    const id = key === 'rowid' || key === 'counted' ? 'NULL' : next;
    const order = `ORDER BY tag ${this.#random.pick(['ASC', 'DESC'])} LIMIT 1 OFFSET ${this.#random.below(2)}`;
    const ofParent = (column: string): string =>
      parent === undefined ? 'NULL' : `(SELECT ${column} FROM ${parent.name} ${order})`;
    const values = [id, `'r${this.#tags++}'`, `'${this.#words()}'`, ofParent('id'), ofParent('tag')];
    return `INSERT INTO ${name} (id, tag, body, parent, parent_tag) VALUES (${values.join(', ')})`;
  }
}
