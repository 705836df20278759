/**
 * The seeded workload of the differential test. It does not depend on any answer, so every route runs the same one.
 *
 * It includes FTS5, R-Tree, temporary tables and triggers, deferred foreign keys, savepoints, connection settings,
 * caught errors, declared types, user functions, search functions, DDL, schema edits, VACUUM and file uploads. A second
 * client writes in between.
 *
 * Statements with a bound `LIMIT` run repeatedly. The asynchronous client leaves out a last parameter that is NULL, so
 * an integer from an earlier call would show in the result.
 *
 * Left out, because the product differs from SQLite on purpose (design rules): writes that fail after several rows for
 * another reason than a constraint inside a transaction, and `PRAGMA foreign_keys` inside a transaction.
 */

import { SeededRandom } from '../../src/base/lib/random.ts';

export type Value = null | bigint | number | string | Uint8Array;

export interface Step {
  readonly sql: string;
  readonly parameters: readonly Value[];
  /** It only reads or changes rows of ordinary tables, so an optimistic transaction runs it without the lock. */
  readonly isPlain: boolean;
  /** SQL does not define the order of its rows. */
  readonly isUnordered?: boolean;
}

export interface TransactionUnit {
  readonly kind: 'transaction';
  readonly begin: 'BEGIN' | 'BEGIN IMMEDIATE' | 'SAVEPOINT outermost';
  readonly steps: readonly Step[];
  readonly commits: boolean;
  /** What another client writes just before an optimistic transaction ends, or a lazy one begins. */
  readonly rival: Step;
  /** Whether the application reads `lastInsertId` before the transaction ends. */
  readonly readsIds: boolean;
  /** The position of the step during which another client holds the write lock, if the transaction is optimistic. */
  readonly blocked: number;
}

export type Unit =
  | { readonly kind: 'statement'; readonly step: Step }
  /** Another client runs the statement. */
  | { readonly kind: 'other'; readonly step: Step }
  /** The database is replaced by a file with the same content. */
  | { readonly kind: 'upload' }
  /** Another client changes indexes or statistics, which the reference does not have. */
  | { readonly kind: 'tuning'; readonly sql: string }
  | TransactionUnit;

export const SCHEMA = `
  CREATE TABLE a (id INTEGER PRIMARY KEY, x INT, y);
  CREATE TABLE b (id INTEGER PRIMARY KEY AUTOINCREMENT, x INT UNIQUE, y NOT NULL);
  CREATE TABLE c (id INTEGER PRIMARY KEY, x INT REFERENCES a (id) ON DELETE CASCADE, y CHECK (y <> 'v3'));
  CREATE TABLE d (id INTEGER PRIMARY KEY, x INT REFERENCES a (id) DEFERRABLE INITIALLY DEFERRED, y);
  CREATE TABLE typed (id INTEGER PRIMARY KEY, flag BOOLEAN, at DATETIME, day DATE, price DECIMAL(5, 2), data BLOB,
    doubled AS (price * 2));
  CREATE TABLE exact (id INTEGER PRIMARY KEY, n INT) STRICT;
  CREATE TABLE pair (k TEXT PRIMARY KEY, v) WITHOUT ROWID;
  CREATE TABLE log (id INTEGER PRIMARY KEY, n);
  CREATE VIEW joined AS SELECT a.id, a.x, c.y FROM a JOIN c ON c.x = a.id;
  CREATE VIRTUAL TABLE note USING fts5(text);
  CREATE VIRTUAL TABLE box USING rtree(id, low, high);
  CREATE TABLE doc (id INTEGER PRIMARY KEY, text);
  CREATE VIRTUAL TABLE doc_index USING fts5(text, content = doc, content_rowid = id);
  CREATE TRIGGER doc_added AFTER INSERT ON doc BEGIN INSERT INTO doc_index (rowid, text) VALUES (new.id, new.text); END;
  CREATE TRIGGER doc_deleted AFTER DELETE ON doc BEGIN
    INSERT INTO doc_index (doc_index, rowid, text) VALUES ('delete', old.id, old.text); END;
  CREATE TRIGGER a_deleted AFTER DELETE ON a BEGIN INSERT OR IGNORE INTO b (x, y) VALUES (old.x + 100, 'gone'); END;
  CREATE TRIGGER countdown AFTER INSERT ON log WHEN new.n BETWEEN 1 AND 3 BEGIN INSERT INTO log (n) VALUES (new.n - 1); END;
  INSERT INTO a (x, y) VALUES (1, 'v1'), (2, 'V2'), (3, 'v3'), (4, 'v4'), (5, 'V5'), (6, 'v6');
  INSERT INTO c (x, y) SELECT id, 'child' FROM a`;

/** Runs long enough for SQLite to check the clock, so a statement that includes it hits a time limit of zero partway through. */
const SLOW = '(WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300) SELECT min(i) FROM n)';

/** How the workload's schema edits begin. */
export const EDIT = 'UPDATE sqlite_schema SET sql = ?';

const WORDS = ['tea', 'milk', 'green', 'black', 'Ünï', "it's"];
const ODD_VALUES: readonly Value[] = [
  null,
  0n,
  1n,
  2n,
  -7n,
  2n ** 62n,
  1.5,
  '',
  'true',
  '2024-02-29',
  '2024-02-29 12:00:00',
  'nul\0inside',
  1_700_000_000n,
  new Uint8Array([0, 255]),
];

/** How much state a database's client keeps on its connection. Any state moves statements to other paths. */
type State = 'none' | 'settings' | 'temporary';

export class Workload {
  readonly #random: SeededRandom;
  readonly #state: State;
  readonly #hasFunctions: boolean;

  /**
   * `hasFunctions`: the route can define `twice()`. Other routes get an expression in its place. `isStateless`: the client
   * changes no setting, and creates no temporary object.
   */
  constructor(seed: number, hasFunctions: boolean, isStateless = false) {
    this.#random = new SeededRandom(seed);
    this.#state = isStateless ? 'none' : (['none', 'settings', 'none', 'temporary'] as const)[seed % 4]!;
    this.#hasFunctions = hasFunctions;
  }

  /** Whether any statement may involve temporary tables or triggers. */
  get hasTemporary(): boolean {
    return this.#state === 'temporary';
  }

  next(): Unit {
    const roll = this.#random.below(100);
    if (roll < 25) return this.#transaction();
    if (roll < 32) return { kind: 'other', step: this.#pick(this.#write, this.#write, this.#virtual, this.#define)() };
    if (roll < 34) return { kind: 'upload' };
    if (roll < 35) return { kind: 'statement', step: special('VACUUM') };
    if (roll < 39 && this.#state !== 'none') {
      return { kind: 'statement', step: special(`PRAGMA foreign_keys = ${this.#random.below(2)}`) };
    }
    return { kind: 'statement', step: this.#step() };
  }

  /** Returns a transaction that often needs no leader, or one whose last steps need it after several writes. */
  rowTransaction(): TransactionUnit {
    const step = (): Step => this.#pick(this.#write, this.#write, this.#read, this.#virtual, () => this.#savepoint())();
    const steps = Array.from({ length: 1 + this.#random.below(5) }, step);
    if (this.#random.chance(0.3)) steps.push(this.#pick(this.#define, this.#odd)(), this.#read());
    return { ...this.#transaction(), steps };
  }

  /** Returns units with the pragmas that the server caps or ignores. */
  tunings(): Unit[] {
    const pragma = (text: string): Step => special(`PRAGMA ${this.#pick('', 'main.')}${text}`);
    const settings = ['cache_size = -50000', 'cache_size = 100000', 'cache_spill = 0', 'default_cache_size = 100000'];
    const steps = (write: Step): Step[] => [write, ...settings.map(pragma), this.#write(), this.#read()];
    // In SQLite, `temp_store` drops the temporary tables, and fails in a transaction.
    const alone = [...settings, 'mmap_size', 'soft_heap_limit', 'hard_heap_limit'];
    if (!this.hasTemporary) alone.push('temp_store = MEMORY');
    return [
      { ...this.#transaction(), steps: steps(this.#write()) },
      { ...this.#transaction(), steps: steps(this.#slowWrite()) },
      ...alone.map((text): Unit => ({ kind: 'statement', step: pragma(text) })),
    ];
  }

  /** Returns autocommit writes that violate a constraint after they have changed a row, directly or through a trigger. */
  violations(): Step[] {
    const setup = [
      `CREATE TABLE checked (id INTEGER PRIMARY KEY, immediate_key REFERENCES checked,
         deferred_key REFERENCES checked DEFERRABLE INITIALLY DEFERRED, required NOT NULL DEFAULT 0, raises)`,
      `CREATE TRIGGER checking BEFORE INSERT ON checked WHEN new.raises NOT NULL BEGIN
         INSERT INTO log (n) VALUES (new.raises);
         SELECT iif(new.raises = 'fail', RAISE(FAIL, 'failed'), RAISE(ABORT, 'aborted')); END`,
    ];
    const rows = [
      '(immediate_key) VALUES (NULL), (-1)',
      '(deferred_key) VALUES (NULL), (-1)',
      '(required) VALUES (1), (NULL)',
      '(required) VALUES (NULL)',
      '(immediate_key, required) VALUES (-1, 1), (NULL, NULL)',
      '(deferred_key, required) VALUES (-1, 1), (NULL, NULL)',
      "(id) VALUES (NULL), ('text')",
      "(raises) VALUES ('fail')",
      "(raises) VALUES ('abort')",
    ];
    const inserts = rows.flatMap(values => ['INSERT', 'INSERT OR FAIL'].map(verb => `${verb} INTO checked ${values}`));
    return [...setup, ...inserts.flatMap(sql => [sql, `${sql} RETURNING id`])].map(sql => special(sql));
  }

  /**
   * Returns units that repeat the same writes around a change of a setting that SQLite compiles into them. The end of a
   * transaction resets `defer_foreign_keys`, and after a slow write some routes change the setting on a runner.
   */
  changedSettings(): Unit[] {
    if (this.#state === 'none') return [];
    const setup = [
      'PRAGMA foreign_keys = 1',
      'CREATE TABLE parent (id INTEGER PRIMARY KEY)',
      'CREATE TABLE child (parent REFERENCES parent ON DELETE RESTRICT CHECK (parent <> 2))',
      'INSERT INTO parent VALUES (1), (2)',
    ];
    const insert = (parent: bigint): Step => plain('INSERT INTO child VALUES (?)', parent);
    const writes = [
      ...[1n, 2n, 3n].map(insert),
      plain('DELETE FROM parent WHERE id = 1'),
      plain('INSERT INTO log (n) VALUES (3)'),
      plain('SELECT (SELECT count(*) FROM child), (SELECT count(*) FROM log)'),
    ];
    const transaction = (...steps: Step[]): Unit => ({ ...this.#transaction(), steps: [...steps, ...writes] });
    const rounds = ['defer_foreign_keys', 'ignore_check_constraints', 'recursive_triggers'].flatMap(name =>
      [1, 0].flatMap(value => {
        const pragma = special(`PRAGMA ${name} = ${value}`);
        return [transaction(...(this.#random.chance(0.5) ? [this.#slowWrite()] : []), pragma), transaction()];
      }),
    );
    return [...setup.map((sql): Unit => ({ kind: 'statement', step: special(sql) })), ...rounds];
  }

  /** Returns units with a write whose only row exceeds `maxSpoolBytes`. A slow write follows, so that some routes replay it. */
  largeRows(): Unit[] {
    const step = special("REPLACE INTO pair VALUES ('large', ?) RETURNING v, printf('%.9000000c', 'x')", this.#n());
    const steps = [this.#write(), step, this.#slowWrite(), this.#read()];
    return [
      { kind: 'statement', step },
      { ...this.#transaction(), steps },
    ];
  }

  /** Returns reads that a runner sends in batches of chunks: with a row that fits no batch, and with an error after many rows. */
  largeResults(): Step[] {
    const rows = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 300)';
    const text = (size: string): string => `printf('%d %.*c', n, ${size}, 'x')`;
    return [
      special(`${rows} SELECT n, ${text('iif(n = 200 + ? % 50, 600000, 2000)')} AS v FROM s`, this.#n()),
      special(`${rows} SELECT n, iif(n < 290, ${text('2000')}, json('{' || n)) AS v FROM s`),
    ];
  }

  /**
   * Returns units that repeat statements with a bound limit, whose integers stay bound between executions. The last parameter
   * follows an integer with NULL, which the client's subject leaves out.
   */
  boundLimits(): Unit[] {
    const rows = 'FROM (SELECT 1 FROM sqlite_schema LIMIT ?), (SELECT ? AS v)';
    const statements = [
      `SELECT v ${rows}`,
      `SELECT v, ${SLOW} AS one ${rows}`,
      `SELECT json(v || '{') AS malformed ${rows}`,
      `INSERT INTO limited (v) SELECT v ${rows}`,
      'INSERT INTO limited (n, v) VALUES ((SELECT 1 LIMIT ?), ?)',
    ];
    const units = statements.flatMap((sql): Unit[] => {
      const values = [this.#n(), this.#n(), null, this.#random.pick(ODD_VALUES), null];
      const steps = [...values.map(value => plain(sql, 2n, value)), plain(sql, 1n, this.#n())];
      // A slow write makes some routes replay the transaction.
      const transaction = { ...this.#transaction(), steps: [...steps, this.#slowWrite()] };
      return [...steps.map((step): Unit => ({ kind: 'statement', step })), transaction];
    });
    return [{ kind: 'other', step: special('CREATE TABLE limited (id INTEGER PRIMARY KEY, n, v)') }, ...units];
  }

  /** Returns units that edit `sqlite_schema`, and then depend on the edits. */
  schemaEdits(): Unit[] {
    const n = this.#n;
    const column = (): string =>
      this.#pick(`CHECK (x <> ${n()})`, `CHECK (x < ${n() + 8n})`, `DEFAULT ${n()}`, 'NOT NULL', 'CHECK (');
    const edit = (): Step => special(`${EDIT} WHERE name = 'edited'`, `CREATE TABLE edited (x ${column()}, y)`);
    const use = (): Step =>
      this.#pick(
        () => plain('INSERT INTO edited (x) VALUES (?)', n()),
        () => plain('INSERT INTO edited (y) VALUES (?) RETURNING x', n()),
        () => plain('DELETE FROM edited WHERE x IS NULL OR x > ?', n()),
      )();
    const step = (): Step => this.#pick(edit, edit, use, use, this.#virtual, () => this.#savepoint())();
    const rounds = Array.from({ length: 6 }, (): Unit[] => [
      this.#random.chance(0.4)
        ? { kind: 'statement', step: edit() }
        : { ...this.#transaction(), steps: Array.from({ length: 5 }, step), rival: use() },
      { kind: 'other', step: use() },
      { kind: 'statement', step: use() },
    ]);
    const first = ['CREATE TABLE edited (x, y)', 'PRAGMA dqlite_writable_schema = ON'];
    return [...first.map((sql): Unit => ({ kind: 'statement', step: special(sql) })), ...rounds.flat()];
  }

  /** Returns units that use the search functions and locale collations, also while another client changes the schema. */
  searches(): Unit[] {
    const n = this.#n;
    const name = (): string => `${this.#pick('Łódź', 'Ärger', 'Straße', 'Zoë', 'affe')} ${n()}`;
    const vector = (): string => `[${n() + 1n},${n()},${n()},${n()},${n()}]`;
    const pattern = (): string => this.#pick('^[A-Z]', 'ß|ó', String.raw`\d{2}$`);
    const locale = (): string => this.#pick('de', 'sv', '"en-u-kn"');
    const distance = (): string => `CAST(1009 * vector_distance_${this.#pick('cos', 'l2')}(v, vector(?)) AS INT)`;
    const insert = (): Step => plain('INSERT INTO place (name, v) VALUES (?, vector32(?))', name(), vector());
    const step = (): Step =>
      this.#pick(
        insert,
        () => plain(`UPDATE place SET k = casefold(unaccent(name)) || ${SLOW} WHERE name REGEXP ?`, pattern()),
        // Optimistic transactions do not record a locale's comparisons, which cannot be interrupted.
        () => special(`UPDATE place SET k = casefold(name) WHERE name < ? COLLATE ${locale()}`, name()),
        () => special(`SELECT id, unaccent(name) AS u, k FROM place ORDER BY name COLLATE ${locale()}, id`),
        () =>
          plain(
            `SELECT id, vector_extract(v) AS v, ${SLOW} AS one FROM place WHERE name REGEXP ? ORDER BY id`,
            pattern(),
          ),
        () => plain(`SELECT id, ${distance()} AS d FROM place ORDER BY d, id LIMIT 3`, vector()),
      )();
    const rounds = ['name', 'k', 'v'].flatMap((column): Unit[] => [
      { kind: 'statement', step: insert() },
      { ...this.#transaction(), steps: Array.from({ length: 4 }, step), rival: insert() },
      { kind: 'other', step: special(`CREATE INDEX place_${column} ON place (${column})`) },
      { kind: 'statement', step: step() },
      { kind: 'statement', step: step() },
    ]);
    return [{ kind: 'other', step: special('CREATE TABLE place (id INTEGER PRIMARY KEY, name, k, v)') }, ...rounds];
  }

  #transaction(): TransactionUnit {
    const random = this.#random;
    const isPlain = random.chance(0.5);
    const steps = Array.from({ length: 1 + random.below(6) }, () => {
      if (random.chance(0.12)) return this.#savepoint();
      if (isPlain) return this.#pick(this.#write, this.#write, this.#read)();
      const defers = this.#state !== 'none' && random.chance(0.05);
      return defers ? special('PRAGMA defer_foreign_keys = ON') : this.#step();
    }).filter(
      // SQLite silently ignores this PRAGMA while an R-Tree table keeps a BLOB open, which depends on the savepoints.
      ({ sql }, i, all) =>
        !sql.includes('case_sensitive_like') || !all.slice(0, i).some(step => /\bbox\b/.test(step.sql)),
    );
    // A write that is interrupted partway must not undo the transaction's earlier writes.
    if (random.chance(0.1)) steps.push(this.#slowWrite(), this.#read(), this.#read());
    // A replay verifies a result of many chunks, and skips a write that failed because of its size.
    if (random.chance(0.1)) steps.push(this.#write(), this.#write(), this.#oversized(), this.#write(), this.#read());
    const begin = this.#pick('BEGIN', 'BEGIN IMMEDIATE', 'SAVEPOINT outermost');
    const rival = random.chance(0.5)
      ? this.#write()
      : plain("INSERT INTO pair VALUES ('rival', 0) ON CONFLICT DO UPDATE SET v = v + 1");
    const [commits, readsIds] = [random.chance(0.85), random.chance(0.5)];
    // A slow statement needs the lock on some routes, and only after it has begun.
    const slow = steps.findIndex(({ sql }) => sql.includes(SLOW));
    const blocked = slow !== -1 && random.chance(0.5) ? slow : random.below(6);
    return { kind: 'transaction', begin, steps, commits, rival, readsIds, blocked };
  }

  #step(): Step {
    const roll = this.#random.below(100);
    if (roll < 25 && this.#state === 'temporary') return this.#temporary();
    if (roll >= 25 && roll < 31 && this.#state !== 'none') return this.#setting();
    const [write, read, virtual] = [this.#write, this.#read, this.#virtual];
    return this.#pick(write, write, write, read, read, virtual, virtual, this.#withFunction, this.#define, this.#odd)();
  }

  #pick<const T>(...choices: readonly T[]): T {
    return this.#random.pick(choices);
  }

  readonly #n = (): bigint => BigInt(this.#random.below(12));
  readonly #table = (): string => this.#pick('a', 'b', 'c', 'd');
  readonly #text = (): string => `${this.#random.pick(WORDS)} ${this.#random.pick(WORDS)}`;

  readonly #slowWrite = (): Step => plain(`UPDATE a SET x = x + iif(id < ?, 1, ${SLOW})`, this.#n());

  readonly #oversized = (): Step =>
    this.#pick(
      special('SELECT id, x, zeroblob(40000) AS filler FROM a ORDER BY id LIMIT 5'),
      // With VALUES, SQLite would keep no statement journal, and this error would end the transaction.
      special("INSERT INTO pair SELECT 'too big', zeroblob(2000000000)"),
    );

  readonly #write = (): Step => {
    const [n, table] = [this.#n, this.#table];
    const clause = (): string => this.#pick('OR IGNORE', 'OR REPLACE', 'OR FAIL', 'OR ABORT', 'OR ROLLBACK');
    const odd = (): Value => this.#random.pick(ODD_VALUES);
    return this.#pick(
      () => plain(`INSERT INTO ${table()} (x, y) VALUES (?, ?)`, n(), `v${n()}`),
      () => plain(`INSERT INTO ${table()} (x, y) VALUES (?, ?)`, n(), `V${n()}`),
      () => plain(`INSERT INTO a (id, x, y) VALUES (${n()}, ${n()}, 'v')`),
      () => plain(`INSERT ${clause()} INTO ${table()} (id, x, y) VALUES (?, ?, 'w'), (?, ?, 'z')`, n(), n(), n(), n()),
      () => plain(`INSERT INTO ${table()} (x, y) SELECT x + 1, y FROM ${table()} WHERE id < ? ORDER BY id`, n()),
      () => plain(`INSERT INTO ${table()} (x, y) VALUES (?, 'r') RETURNING id, x`, n()),
      () => plain("INSERT INTO b (x, y) VALUES (?, 'new') ON CONFLICT (x) DO UPDATE SET y = y || '+'", n()),
      () => plain('INSERT INTO log (n) VALUES (?)', n()),
      () => plain('REPLACE INTO pair VALUES (?, ?)', this.#text(), odd()),
      () =>
        plain('INSERT INTO typed (flag, at, day, price, data) VALUES (?, ?, ?, ?, ?)', odd(), odd(), odd(), n(), odd()),
      () => plain('UPDATE typed SET flag = ?, at = ? WHERE id = ? RETURNING flag, at', odd(), odd(), n()),
      () => plain('INSERT INTO exact (n) VALUES (?)', this.#pick<Value>(n(), 'text')),
      () => plain('INSERT INTO pair VALUES (?, json(?))', `json ${n()}`, this.#pick('[1]', '{malformed')),
      () => plain(`UPDATE ${table()} SET x = x + ?, y = y || 'u' WHERE id % 5 = ? AND typeof(y) = 'text'`, n(), n()),
      () => plain(`UPDATE ${table()} SET id = id + ? WHERE id = ?`, n(), n()),
      () => plain('UPDATE pair SET v = zeroblob(9000) WHERE k = ?', this.#text()),
      () => plain("UPDATE a SET x = x + 1 WHERE y LIKE 'v_'"),
      () => plain(`DELETE FROM ${table()} WHERE id = ?`, n()),
      () => plain('DELETE FROM a WHERE id = ?', n()),
      this.#slowWrite,
      () => plain(`DELETE FROM ${table()} WHERE x > ?`, 3n * n()),
      () => plain(`WITH old AS (SELECT id FROM log WHERE n > ?) DELETE FROM log WHERE id IN old`, n()),
    )();
  };

  readonly #read = (): Step => {
    const [n, table] = [this.#n, this.#table];
    return this.#pick(
      () => plain(`SELECT * FROM ${table()} ORDER BY id`),
      () => plain(`SELECT count(*), sum(x), max(id) FROM ${table()}`),
      () => plain(`SELECT * FROM ${table()} WHERE id = ?`, n()),
      () => plain(`SELECT * FROM ${this.#pick('typed', 'log', 'exact', 'pair')} ORDER BY 1 DESC LIMIT 8`),
      () => plain(`SELECT id, x, iif(id < ?, 1, ${SLOW}) AS one FROM ${table()} ORDER BY id`, n()),
      () => plain('SELECT * FROM joined ORDER BY 1, 2, 3'),
      () => plain("SELECT id FROM a WHERE y LIKE 'v%' ORDER BY id"),
      () => plain('WITH r AS (SELECT x, rank() OVER (ORDER BY x) AS r FROM a) SELECT * FROM r ORDER BY x'),
      () => plain('SELECT * FROM sqlite_sequence ORDER BY name'),
    )();
  };

  /** FTS5 and R-Tree. */
  readonly #virtual = (): Step => {
    const [n, text] = [this.#n, this.#text];
    const word = (): string => `"${this.#random.pick(WORDS)}"`;
    return this.#pick(
      () => special('INSERT INTO note (text) VALUES (?)', text()),
      () => special('INSERT INTO doc (text) VALUES (?)', text()),
      () => special('UPDATE note SET text = ? WHERE rowid = ?', text(), n()),
      () => special(`DELETE FROM ${this.#pick('note', 'doc')} WHERE rowid = ?`, n()),
      () => special('SELECT rowid, text FROM note WHERE note MATCH ? ORDER BY rowid', word()),
      () => special("SELECT highlight(doc_index, 0, '[', ']') FROM doc_index(?) ORDER BY rank, rowid", word()),
      () => special('SELECT count(*) FROM note'),
      () => special('INSERT INTO box VALUES (?, ?, ?)', n(), n(), n() + 4n),
      () => special('DELETE FROM box WHERE low > ?', n() + 3n),
      () => special('SELECT * FROM box WHERE high >= ? ORDER BY id', n()),
    )();
  };

  readonly #withFunction = (): Step => {
    const twice = (of: string): string => (this.#hasFunctions ? `twice(${of})` : `(2 * ${of})`);
    const [n, table] = [this.#n, this.#table];
    return this.#pick(
      () => special(`INSERT INTO ${table()} (x, y) VALUES (${twice('?')}, 'f')`, n()),
      () => special(`UPDATE ${table()} SET x = ${twice('id')} WHERE id = ?`, n()),
      () => special(`SELECT ${twice('id')} AS n FROM ${table()} ORDER BY id LIMIT 4`),
    )();
  };

  readonly #define = (): Step => {
    const [n, table] = [this.#n, this.#table];
    const made = this.#pick('e', 'f');
    const action = this.#pick('', 'ON DELETE CASCADE', 'ON DELETE SET NULL', 'DEFERRABLE INITIALLY DEFERRED');
    return this.#pick(
      () => special(`CREATE TABLE IF NOT EXISTS ${made} (id INTEGER PRIMARY KEY, x REFERENCES a (id) ${action}, y)`),
      () => special(`INSERT INTO ${made} (x, y) VALUES (?, 'made')`, n()),
      () => special(`SELECT * FROM ${made} ORDER BY id`),
      () => special(`DROP TABLE IF EXISTS ${made}`),
      () => special(`ALTER TABLE ${this.#pick('e RENAME TO f', 'f RENAME TO e')}`),
      () => special(`CREATE INDEX IF NOT EXISTS i${n() % 3n} ON ${table()} (y)`),
      () => special(`DROP INDEX IF EXISTS i${n() % 3n}`),
      () => special(`ALTER TABLE ${table()} ADD COLUMN z${n() % 2n} BOOLEAN DEFAULT 7`),
      () => special(`ALTER TABLE ${table()} DROP COLUMN z${n() % 2n}`),
      () => special(`PRAGMA user_version = ${n()}`),
    )();
  };

  readonly #odd = (): Step =>
    this.#pick(
      () => special(this.#pick('PRAGMA user_version', 'PRAGMA foreign_keys', 'PRAGMA recursive_triggers')),
      () => special(`PRAGMA table_info(${this.#table()})`),
      () => special(this.#pick('PRAGMA integrity_check', 'SELECT * FROM pragma_foreign_key_check ORDER BY 1, 2')),
      () => special('SELECT last_insert_rowid()'),
      () => special("INSERT INTO pair VALUES ('last', last_insert_rowid()) ON CONFLICT DO UPDATE SET v = excluded.v"),
      () => special(this.#pick('SELECT missing FROM a', 'INSERT INTO missing VALUES (1)', 'SELECT abs(-1 << 63)')),
    )();

  #setting(): Step {
    const name = this.#pick(
      'recursive_triggers',
      'recursive_triggers',
      'ignore_check_constraints',
      'case_sensitive_like',
    );
    return special(`PRAGMA ${name} = ${this.#random.below(2)}`);
  }

  /** The temporary table `d` hides the real one. */
  #temporary(): Step {
    const [n, table] = [this.#n, this.#table];
    const name = this.#pick('t', 'd');
    const trigger = 'CREATE TEMP TRIGGER IF NOT EXISTS audit AFTER INSERT ON main.a BEGIN';
    return this.#pick(
      () => special(`CREATE TEMP TABLE IF NOT EXISTS ${name} (id INTEGER PRIMARY KEY, x INT, y)`),
      () => special(`CREATE TEMP TABLE IF NOT EXISTS ${name} (id INTEGER PRIMARY KEY, x INT, y)`),
      () => special(`INSERT INTO ${name} (x, y) SELECT x, y FROM main.${table()} ORDER BY id LIMIT 3`),
      () => special(`INSERT INTO main.${table()} (x, y) SELECT x, 'temporary' FROM ${name} ORDER BY id LIMIT 2`),
      () => special(`DELETE FROM ${name} WHERE id > ?`, n()),
      () => special(`SELECT * FROM ${name} ORDER BY id`),
      () => special(`DROP TABLE IF EXISTS temp.${name}`),
      () => special(`${trigger} INSERT INTO log (n) VALUES ('audit ' || new.x); END`),
      () => special('DROP TRIGGER IF EXISTS audit'),
    )();
  }

  #savepoint(): Step {
    const name = this.#pick('s0', 's0', 's1', 's1', 'outermost');
    return plain(this.#pick(`SAVEPOINT ${name}`, `SAVEPOINT ${name}`, `RELEASE ${name}`, `ROLLBACK TO ${name}`));
  }
}

export const plain = (sql: string, ...parameters: readonly Value[]): Step => ({ sql, parameters, isPlain: true });
const special = (sql: string, ...parameters: readonly Value[]): Step => ({ sql, parameters, isPlain: false });
