/** Random tables, indexes and writes for online index builds. The values favor the edges of SQLite's record format. */

import type { SeededRandom } from '../../../../src/base/lib/random.ts';

const MAX_ID = 3000;
/** Around the sizes at which an index entry and a row overflow. */
const LONG_LENGTHS = [480, 990, 1003, 4050, 4070, 9000];
const TYPES = ['', 'TEXT', 'INTEGER', 'NUMERIC', 'BLOB', 'REAL', 'TEXT COLLATE NOCASE', 'COLLATE RTRIM'];
const KEYS = ['id INTEGER PRIMARY KEY', 'id INTEGER PRIMARY KEY AUTOINCREMENT', 'id INT PRIMARY KEY', 'id'];
const TERMS = ['a', 'a', 'b', 'b', 'r', 'late', 'id', 'g', 'pad', 'length(a)', 'typeof(b)', 'coalesce(a, b)', 'r + 1'];
const CONDITIONS = ['', '', ' WHERE a IS NOT NULL', ' WHERE id % 3 = 1', " WHERE b > 'k' OR r < 50"];
const INDEX_NAMES = ['nocase', '"a ""b"""', 'main.third', '[on]'];

export class IndexWorkload {
  readonly #random: SeededRandom;
  readonly #hasLongValues: boolean;
  readonly #hasOddRowids: boolean;

  constructor(random: SeededRandom) {
    this.#random = random;
    this.#hasLongValues = random.chance(0.5);
    this.#hasOddRowids = random.chance(0.3);
  }

  /** Creates the tables `t`, `u`, `small`, `other` and `history`. The column `r` has the type INT4, which a test may edit. */
  setup(): string {
    const random = this.#random;
    const tables = ['t', 'u'].map(table => {
      const generated = random.pick(['g', 'g AS (length(a))', 'g REAL AS (length(b) * 3) STORED']);
      const late = random.pick(['', "DEFAULT 'Old'", 'REAL DEFAULT 9007199254740993']);
      return `CREATE TABLE ${table} (${random.pick(KEYS)}, a ${random.pick(TYPES)}, b ${random.pick(TYPES)}, r INT4, ${generated}, pad);
        ${this.#insert(table, random.pick([1, 30, 600, 2000]), 'REPLACE')}; ALTER TABLE ${table} ADD late ${late};`;
    });
    return `${tables.join('\n')}
      CREATE TABLE small (k PRIMARY KEY, v) WITHOUT ROWID; CREATE TABLE other (k PRIMARY KEY, v); CREATE TABLE history (name, pad);
      CREATE INDEX existing ON t (b);
      ${random.chance(0.3) ? 'CREATE TRIGGER chain AFTER DELETE ON t BEGIN UPDATE t SET b = old.a WHERE rowid = old.rowid + 1; END;' : ''}
      ${random.chance(0.3) ? `INSERT INTO other VALUES (0, zeroblob(${random.pick([50_000, 6_000_000])})); DELETE FROM other;` : ''}`;
  }

  /** Returns one to four CREATE INDEX statements, and sometimes some that need no build. */
  indexes(): string {
    const random = this.#random;
    const statements = INDEX_NAMES.slice(random.below(INDEX_NAMES.length)).map(name => {
      const collation = (): string => random.pick(['', '', ' COLLATE NOCASE', ' COLLATE RTRIM', ' COLLATE BINARY']);
      const terms = Array.from(
        { length: 1 + random.below(3) },
        () => random.pick(TERMS) + collation() + random.pick(['', ' DESC']),
      );
      const isUnique = random.chance(0.15);
      if (isUnique && random.chance(0.7)) terms.push('id');
      const table = random.pick(['t', 't', '"T"', 'u']);
      return `CREATE ${isUnique ? 'UNIQUE ' : ''}INDEX ${name} ON ${table} (${terms.join()})${random.pick(CONDITIONS)};`;
    });
    if (random.chance(0.2)) statements.push('CREATE INDEX IF NOT EXISTS existing ON u (a);');
    if (random.chance(0.2)) statements.unshift('CREATE INDEX direct ON small (v);');
    if (random.chance(0.2)) statements.push('CREATE INDEX recorded ON history (name);');
    return statements.join('\n');
  }

  record(): string {
    return this.#random.pick([
      "INSERT INTO history VALUES ('index', zeroblob(9000));",
      "CREATE TABLE tool (name); INSERT INTO tool VALUES ('index'); INSERT INTO history VALUES ('index', 1);",
      `${this.#insert('t', 2, 'REPLACE')}; INSERT INTO history VALUES ('index', 1);`,
    ]);
  }

  /** Returns SQL that may violate a constraint. With `mayUseTransactions`, it can have several statements. */
  write(mayUseTransactions = true): string {
    const random = this.#random;
    const table = random.pick(['t', 't', 'u']);
    const start = random.below(MAX_ID);
    const some = random.pick([
      `id = ${this.#id()}`,
      `rowid % ${7 + random.below(200)} = 1`,
      `rowid BETWEEN ${start} AND ${start + random.below(300)}`,
    ]);
    const blob = `zeroblob(${random.below(200_000)})`;
    const single = [
      () =>
        this.#insert(
          table,
          random.pick([1, 3, 10, 150]),
          random.pick(['REPLACE', 'INSERT OR IGNORE', 'INSERT OR FAIL']),
        ),
      () => `DELETE FROM ${table}${random.chance(0.02) ? '' : ` WHERE ${some}`}`,
      () => `UPDATE ${table} SET ${random.pick(['a', 'b', 'late', 'pad'])} = ${this.#value()} WHERE ${some}`,
      () => `UPDATE ${table} SET a = b, b = a, r = ${this.#number()} WHERE ${some}`,
      () => `UPDATE ${table} SET a = upper(a), b = -b WHERE ${some}`,
      () => `UPDATE OR REPLACE ${table} SET rowid = rowid % ${MAX_ID} + 1 WHERE ${some}`,
      // This changes only overflow pages.
      () =>
        `UPDATE ${table} SET pad = substr(pad, 1, length(pad) - 3) || ${100 + random.below(900)} WHERE length(pad) > 4000 AND ${some}`,
      () =>
        `REPLACE INTO ${random.pick(['small', 'other'])} VALUES (${random.below(20)}, ${random.pick([this.#long(), '1'])})`,
      () => `REPLACE INTO other VALUES (${random.below(20)}, ${blob})`,
      () => `DELETE FROM other WHERE k % 3 = ${random.below(3)}`,
    ];
    const transactions = [
      () =>
        `BEGIN; SAVEPOINT s; INSERT INTO other VALUES ('s', ${blob}); ROLLBACK TO s; ${this.#insert(table, 1, 'REPLACE')}; COMMIT`,
      () => `BEGIN; INSERT INTO other VALUES ('s', ${blob}); DELETE FROM other WHERE k = 's'; COMMIT`,
    ];
    return random.pick(mayUseTransactions ? [...single, ...transactions] : single)();
  }

  #insert(table: string, count: number, verb: string): string {
    const pad = (): string => (this.#hasLongValues && this.#random.chance(0.1) ? this.#long() : '0');
    const rows = Array.from(
      { length: count },
      () => `(${this.#id()}, ${this.#value()}, ${this.#value()}, ${this.#number()}, ${pad()})`,
    );
    return `${verb} INTO ${table} (id, a, b, r, pad) VALUES ${rows.join()}`;
  }

  #id(): string {
    const random = this.#random;
    if (!this.#hasOddRowids || random.chance(0.8)) return String(random.below(MAX_ID));
    return random.pick([`-${random.below(500)}`, `${2n ** BigInt(random.below(63))}`, '-9223372036854775808']);
  }

  #long(): string {
    const random = this.#random;
    return `printf('%.${random.pick(LONG_LENGTHS)}c', '${random.pick(['x', 'X'])}') || ${100 + random.below(900)}`;
  }

  /** Includes integers that no double can represent. */
  #number(): string {
    const small = this.#random.below(100);
    return this.#random.pick(['NULL', `${small}`, `${small}.25`, `${2n ** 53n + BigInt(small)}`, `${2 ** 48 + small}`]);
  }

  #value(): string {
    const random = this.#random;
    if (this.#hasLongValues && random.chance(0.05)) return this.#long();
    const n = random.below(90);
    const text = `'${random.pick(['k', 'K', 'é'])}${random.below(100_000)}${random.pick(['', ' '])}'`;
    const numbers = [
      `${n % 3}`,
      `${n % 3}.0`,
      `${n}.5`,
      `${random.below(1e9) - 5e8}`,
      '9223372036854775807',
      '-0.0',
      '9e999',
    ];
    return random.pick([
      ...numbers,
      'NULL',
      `'${n}'`,
      text,
      text,
      "''",
      "x''",
      `x'00ff${10 + n}'`,
      `CAST(x'61ff00${10 + n}' AS TEXT)`,
    ]);
  }
}
