/** Random databases with the features that are hard to copy, and what queries return from them. */

import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { quoteName, quoteText } from '../../../src/base/sql/quote.ts';
import Database from '../../../src/drivers/sync/index.ts';

export interface Part {
  readonly sql: string;
  readonly queries: readonly string[];
  /** Whether the definitions call the application's function. */
  readonly needsFunction?: boolean;
  /** The FTS5 table that INSERT statements cannot reproduce. */
  readonly rawIndex?: string;
}

const NAMES = ['t', 'Ünï', 'a b', 'select', 'q"x', "it's", 'x]y', 'USING fts4', 'autoincrement', 'p.q'];
const WORDS = ['tea', 'green', 'Black', 'café', 'milk', 'running'];
const VALUES = [
  'NULL',
  '-9223372036854775808',
  '0.1',
  '9e999',
  "x'00ff'",
  "'it''s'",
  'char(13, 10)',
  "CAST(x'610062' AS TEXT)",
];

class Parts {
  readonly #random: SeededRandom;
  readonly name: string;
  readonly #table: string;

  constructor(random: SeededRandom, number: number) {
    this.#random = random;
    this.name = `${random.pick(NAMES)}${number}`;
    this.#table = quoteName(this.name);
  }

  #named(suffix: string): string {
    return quoteName(`${this.name}_${suffix}`);
  }

  /** Returns VALUES with gaps between the keys. Some sets take several pages and batches. */
  #rows(value: () => string): string {
    const length = this.#random.pick([3, 8, 8, 300]);
    return `VALUES ${Array.from({ length }, (_, i) => `(${3 * i - 2}, ${value()})`).join(', ')}`;
  }

  #texts(): string {
    return this.#rows(() => quoteText(`${this.#random.pick(WORDS)} ${this.#random.pick(WORDS)} <b>tea`));
  }

  #fts5(...options: string[]): string {
    const extra = this.#random.pick([[], [], ["tokenize = 'porter unicode61'"], ['prefix=2'], ['detail=none']]);
    const using = this.#random.pick(['USING fts5', 'using /* fts4 */ "FTS5" ']);
    return `CREATE VIRTUAL TABLE ${this.#table} ${using}(${['body', ...options, ...extra].join(', ')})`;
  }

  #searches(columns = 'rowid'): string[] {
    return ['tea', 'green', 'b', 'run*'].map(
      term => `SELECT ${columns} FROM ${this.#table}(${quoteText(term)}) ORDER BY rowid`,
    );
  }

  ordinary(): Part {
    const [t, random] = [this.#table, this.#random];
    const definition = random.pick([
      '(k INTEGER PRIMARY KEY AUTOINCREMENT, v)',
      '(k INT PRIMARY KEY, v ANY) STRICT',
      '(k, v, PRIMARY KEY (k DESC)) WITHOUT ROWID',
      '(k UNIQUE, v, RowId AS (k + 1), s AS (typeof(v)) STORED)',
      "(k, v DEFAULT 'AUTOINCREMENT')",
    ]);
    const rows = this.#rows(() => (random.chance(0.02) ? 'zeroblob(9000)' : random.pick(VALUES)));
    return {
      sql: `CREATE TABLE ${t} ${definition}; INSERT INTO ${t} (k, v) ${rows};
        DELETE FROM ${t} WHERE k = (SELECT max(k) FROM ${t});
        CREATE INDEX ${this.#named('i')} ON ${t} (v) WHERE k > 1;
        CREATE VIEW ${this.#named('v')} AS SELECT k, typeof(v), hex(v) FROM ${t}`,
      queries: [`SELECT * FROM ${this.#named('v')} ORDER BY k`, `SELECT * FROM ${t} ORDER BY k`],
    };
  }

  withFunction(): Part {
    const t = this.#table;
    const column = this.#random.pick([
      "CHECK (shout(v) <> '')",
      ', g TEXT NOT NULL AS (shout(v))',
      ', g TEXT AS (shout(v)) STORED',
      `); CREATE UNIQUE INDEX ${this.#named('i')} ON ${t} (shout(v), k`,
      `); CREATE INDEX ${this.#named('i')} ON ${t} (k) WHERE (shout(v) > 'G'`,
    ]);
    return {
      sql: `CREATE TABLE ${t} (k INTEGER PRIMARY KEY, v ${column}); INSERT INTO ${t} (k, v) ${this.#texts()}`,
      queries: [`SELECT * FROM ${t} WHERE shout(v) > 'G' ORDER BY k`],
      needsFunction: true,
    };
  }

  /** Reading the added column fails, but the other columns are fine. */
  failingColumn(): Part {
    const t = this.#table;
    return {
      sql: `CREATE TABLE ${t} (k INTEGER PRIMARY KEY, v); INSERT INTO ${t} ${this.#texts()};
        ALTER TABLE ${t} ADD j TEXT AS (v ->> 'x')`,
      queries: [`SELECT k, v FROM ${t}`],
      // Inserting such rows fails, too.
      needsFunction: true,
    };
  }

  fullText(): Part {
    const t = this.#table;
    return {
      sql: `${this.#fts5()}; INSERT INTO ${t} (rowid, body) ${this.#texts()};
        INSERT INTO ${t} (${t}, rank) VALUES ('rank', 'bm25(2.0)');
        CREATE VIRTUAL TABLE ${this.#named('terms')} USING fts5vocab(${t}, row)`,
      queries: [...this.#searches('rowid, body, rank'), `SELECT * FROM ${this.#named('terms')}`],
    };
  }

  contentless(): Part {
    const options = this.#random.pick([
      ["content=''"],
      ['CONTENT = ""', 'columnsize=0'],
      ["cont=''", 'contentless_delete=1'],
    ]);
    return {
      sql: `${this.#fts5(...options)}; INSERT INTO ${this.#table} (rowid, body) ${this.#texts()}`,
      queries: this.#searches(),
      rawIndex: this.name,
    };
  }

  external(): Part {
    const random = this.#random;
    const content = this.#named(random.pick(['text', 'content']));
    const kind = random.pick(['complete', 'partial', 'partial', 'transformed', 'stale']);
    const hasSizes = random.chance(0.7);
    const options = [`content=${content}`, ...(hasSizes ? [] : ['columnsize=0'])];
    const isRaw = kind === 'transformed' || kind === 'stale' || (kind === 'partial' && !hasSizes);
    return {
      sql: `CREATE TABLE ${content} (body); INSERT INTO ${content} (rowid, body) ${this.#texts()}; ${this.#fts5(...options)};
        INSERT INTO ${this.#table} (rowid, body)
        SELECT rowid, ${kind === 'transformed' ? "replace(body, '<b>', '')" : 'body'} FROM ${content}
        WHERE ${kind === 'partial' ? 'rowid % 2' : '1'};
        ${kind === 'stale' ? `UPDATE ${content} SET body = 'water' WHERE rowid = 4` : ''}`,
      queries: [...this.#searches('rowid, body'), `SELECT rowid, body FROM ${content}`],
      ...(isRaw && { rawIndex: this.name }),
    };
  }

  rTree(): Part {
    const t = this.#table;
    return {
      sql: `CREATE VIRTUAL TABLE ${t} USING ${this.#random.pick(['rtree', 'rtree_i32'])}(id, low, high, +note);
        INSERT INTO ${t} ${this.#rows(() => `${this.#random.below(50)}.1, 60.7, 'x'`)}`,
      queries: [`SELECT * FROM ${t} WHERE low > 10 ORDER BY id`],
    };
  }

  statistics(): Part {
    return {
      sql: `CREATE VIRTUAL TABLE ${this.#table} USING dbstat; ANALYZE`,
      queries: [`SELECT count(*) > 0 FROM ${this.#table}`],
    };
  }
}

const KINDS = [
  'ordinary',
  'external',
  'withFunction',
  'contentless',
  'fullText',
  'rTree',
  'statistics',
  'failingColumn',
] as const;

/** `first` selects the kind of the first part, so that consecutive numbers cover all kinds. */
export function randomParts(random: SeededRandom, first: number): Part[] {
  const others = Array.from({ length: random.below(3) }, () =>
    random.pick([...KINDS, 'ordinary', 'external'] as const),
  );
  return [KINDS[first % KINDS.length]!, ...others].map((kind, number) => new Parts(random, number)[kind]());
}

/** Opens a database in memory, as the application would. */
export function openApplication(file?: Buffer): InstanceType<typeof Database> {
  const db = new Database(file ?? ':memory:');
  db.function('shout', { deterministic: true }, (text: unknown) => String(text).toUpperCase());
  return db;
}

export function fileOf(sql: string): Buffer {
  const db = openApplication();
  try {
    return db.unsafeMode().exec(sql).serialize();
  } finally {
    db.close();
  }
}

export function resultsOf(file: Buffer, parts: readonly Part[]): unknown[] {
  const db = openApplication(file);
  try {
    const rows = (sql: string): unknown[] => db.prepare(sql).safeIntegers().raw().all();
    const schema = rows("SELECT name, sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' ORDER BY name");
    const hasCounters = rows("SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'").length > 0;
    const counters = hasCounters ? rows('SELECT * FROM sqlite_sequence ORDER BY name') : [];
    return [schema, counters, ...parts.flatMap(({ queries }) => queries.map(rows))];
  } finally {
    db.close();
  }
}

/** Returns a file whose table `t` has two rows, and whose index `i` on `expression` has no entries. */
export function fileWithEmptyIndex(expression: string, layout = '', tableOptions = ''): Buffer {
  const condition = 'WHERE 0';
  const partial = `${'(v)'.padEnd(expression.length + 2)}${condition}`;
  const file = fileOf(`${layout}; CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT) ${tableOptions};
    CREATE INDEX i ON t ${partial}; INSERT INTO t VALUES (1, 'a'), (2, 'b')`);
  file.write(`(${expression})`.padEnd(partial.length), file.indexOf(partial));
  return file;
}
