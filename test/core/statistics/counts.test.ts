/** Concurrent clients run a random workload and count what they do. The node's statistics must have the same counts. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, type Client, type Transaction } from '../../../src/client/index.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { FIRST_SEED } from '../../support/seeds.ts';
import { ask } from '../../support/http/http.ts';

const STEPS = 14;
/** The database of each client. A client makes one call at a time, because it resends reads that are stuck behind others. */
const DATABASES = ['first', 'first', 'first', 'first', 'first', 'zwölf'];
const ITEMS = 60;
const SCHEMA = `
  CREATE TABLE item (id INTEGER PRIMARY KEY, kind);
  CREATE TABLE log (id PRIMARY KEY DEFAULT (random()), note) WITHOUT ROWID;
  CREATE TABLE counter (id INTEGER PRIMARY KEY, n);
  WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT ${ITEMS}) INSERT INTO item SELECT n, n % 3 FROM s;
  INSERT INTO counter SELECT id, 0 FROM item`;

const NAMES = ['calls', 'errors', 'rowsReturned', 'rowsChanged', 'fullScanSteps', 'sorts', 'autoIndexRows'] as const;
type Counts = Partial<Record<(typeof NAMES)[number], number>>;

interface Statement {
  readonly sql: string;
  readonly parameters: (string | number)[];
  readonly normalized: string;
  /** What one execution does. */
  readonly counts: Counts;
}

function randomStatement(random: SeededRandom, isWrite = random.uint32() % 2 === 0): Statement {
  const n = 2 + (random.uint32() % 9);
  const secret = `secret${random.uint32()}`;
  const scan = ITEMS - 1;
  const long = 'WITH RECURSIVE s(n) AS (SELECT ? UNION ALL SELECT n + ? FROM s LIMIT ?) SELECT';
  const reads: [string, (string | number)[], Counts][] = [
    ['SELECT * FROM item WHERE id <= ?', [n], { rowsReturned: n }],
    ['SELECT * FROM item WHERE kind = ?', [secret], { fullScanSteps: scan }],
    ['SELECT * FROM item ORDER BY kind LIMIT ?', [n], { rowsReturned: n, fullScanSteps: scan, sorts: 1 }],
    [
      'SELECT count(*) FROM item a JOIN item b USING (kind)',
      [],
      { rowsReturned: 1, fullScanSteps: scan, autoIndexRows: scan },
    ],
    // These two are slow or large enough to move to a runner after they have started.
    [`${long} count(*) FROM s`, [1, 1, 100_000], { rowsReturned: 1 }],
    [`${long} zeroblob(?) FROM s`, [1, 1, 300, 5000], { rowsReturned: 300 }],
    ['SELECT absent FROM item WHERE id = ?', [n], { errors: 1 }],
    ['SELECT json(?)', [secret], { errors: 1 }],
  ];
  const writes: typeof reads = [
    ['INSERT INTO log (note) VALUES (?)', [secret], { rowsChanged: 1 }],
    ['UPDATE counter SET n = n + ? WHERE id <= ?', [1, n], { rowsChanged: n }],
    ['UPDATE counter SET n = n + ? WHERE +id = ?', [1, n], { rowsChanged: 1, fullScanSteps: scan }],
    [
      'INSERT INTO log (note) SELECT ? FROM item WHERE id <= ? RETURNING note',
      [secret, n],
      { rowsChanged: n, rowsReturned: n },
    ],
    [`INSERT INTO log (note) ${long} max(n) FROM s`, [1, 1, 100_000], { rowsChanged: 1 }],
    ['INSERT INTO item VALUES (?, ?)', [n, secret], { errors: 1 }],
    // This error rolls back a write group, whose members then run again.
    ['INSERT INTO counter VALUES (?, ?)', [secret, n], { errors: 1 }],
  ];
  const choices = isWrite ? writes : reads;
  const [normalized, parameters, counts] = choices[random.uint32() % choices.length]!;
  if (random.uint32() % 2 === 0) return { sql: normalized, parameters, normalized, counts };
  const literals = parameters.map(value => (typeof value === 'string' ? `'${value}'` : `${value}`));
  return {
    sql: `/* ${secret} */ ${normalized.replaceAll('?', () => literals.shift()!)}`,
    parameters: [],
    normalized,
    counts,
  };
}

const hasRows = ({ normalized }: Statement): boolean => /^(?:SELECT|WITH)|RETURNING/.test(normalized);

class Workload {
  /** By database and normalized text. */
  readonly expected = new Map<string, Required<Counts>>();

  count(database: string, { normalized, counts }: Pick<Statement, 'normalized' | 'counts'>): void {
    const key = `${database}: ${normalized.includes('absent') ? 'SELECT ... FROM item [not compiled]' : normalized}`;
    const before = this.expected.get(key);
    const sums = NAMES.map(name => [name, (before?.[name] ?? 0) + (name === 'calls' ? 1 : (counts[name] ?? 0))]);
    this.expected.set(key, Object.fromEntries(sums) as Required<Counts>);
  }

  async run(on: Client | Transaction, database: string, statement: Statement): Promise<void> {
    const { sql, parameters, counts } = statement;
    const running = hasRows(statement) ? on.query(sql, parameters) : on.exec(sql, parameters);
    if (counts.errors === 1) await assert.rejects(Promise.resolve(running), { code: 'SQLITE' });
    else await running;
    this.count(database, statement);
  }

  async step(random: SeededRandom, db: Client, database: string, http: string): Promise<void> {
    const control = (normalized: string, counts: Counts = {}): void => this.count(database, { normalized, counts });
    const several = (isWrite?: boolean): Statement[] =>
      Array.from({ length: 1 + (random.uint32() % 4) }, () => randomStatement(random, isWrite));
    const kind = (['single', 'single', 'http', 'batch', 'immediate', 'lazy', 'concurrent'] as const)[
      random.uint32() % 7
    ]!;
    if (kind === 'single') {
      for (const statement of several()) await this.run(db, database, statement);
    } else if (kind === 'http') {
      const statement = randomStatement(random);
      const path = `/${encodeURIComponent(database)}/query`;
      const { status, text } = await ask(http, path, {
        body: JSON.stringify({ sql: statement.sql, args: statement.parameters }),
      });
      assert.equal(status === 200, statement.counts.errors === undefined, text);
      this.count(database, statement);
    } else if (kind === 'batch') {
      const statements = several(true).filter(statement => !hasRows(statement));
      if (statements.length === 0) return;
      const failing = statements.findIndex(({ counts }) => counts.errors === 1);
      await (failing === -1 ? db.batch(statements) : assert.rejects(db.batch(statements), { code: 'SQLITE' }));
      for (const statement of failing === -1 ? statements : statements.slice(0, failing + 1))
        this.count(database, statement);
      control('BEGIN IMMEDIATE');
      control(failing === -1 ? 'COMMIT' : 'ROLLBACK');
    } else {
      // No result depends on other clients. An optimistic transaction could still conflict if it wrote after a long read.
      const statements = kind === 'concurrent' ? [randomStatement(random, true), ...several()] : several();
      const work = async (tx: Transaction): Promise<void> => {
        for (const statement of statements) await this.run(tx, database, statement);
      };
      await db.transaction(work, { mode: kind });
      control(kind === 'concurrent' ? 'BEGIN CONCURRENT' : 'BEGIN IMMEDIATE');
      control('COMMIT');
    }
  }
}

for (const [name, engine] of [
  ['on the main thread', { maxFastMs: 60_000, maxFastWriteMs: 60_000, maxStepMs: 0 }],
  ['on runners', { maxFastMs: 0, maxFastWriteMs: 0, maxStepMs: 0 }],
  ['when statements move to runners', { maxFastMs: 1, maxFastWriteMs: 1, maxStepMs: 0 }],
] as const) {
  test(`statement statistics match the workload ${name} (SEED=${FIRST_SEED})`, async t => {
    const cluster = await TestCluster.start(t, 1, {
      engine: { ...engine, busyTimeoutMs: 120_000 },
      http: { address: '127.0.0.1:0' },
    });
    const { node, address } = await cluster.leader();
    const open = async (database: string): Promise<Client> => {
      const db = await connect({ servers: [address], database, acquireTimeoutMs: 120_000, busyTimeoutMs: 120_000 });
      t.after(() => db.close());
      return db;
    };
    const clients = await Promise.all(DATABASES.map(open));
    for (const db of clients.slice(-2)) await db.exec(SCHEMA);
    await cluster.admin.resetStatementStatistics();
    const workload = new Workload();
    await Promise.all(
      clients.map(async (db, worker) => {
        const random = new SeededRandom(FIRST_SEED + worker);
        for (let step = 0; step < STEPS; step++) await workload.step(random, db, DATABASES[worker]!, node.httpAddress!);
      }),
    );

    const report = await cluster.admin.statementStatistics({ limit: 1000 });
    const actual = report.statements.map(statement => [
      `${statement.database}: ${statement.sql}`,
      Object.fromEntries(NAMES.map(count => [count, statement[count]])),
    ]);
    assert.deepEqual(Object.fromEntries(actual), Object.fromEntries(workload.expected));
    assert.doesNotMatch(JSON.stringify(report), /secret/);
    for (const { database, calls } of report.databases) {
      const own = report.statements.filter(statement => statement.database === database);
      assert.equal(
        calls,
        own.reduce((sum, statement) => sum + statement.calls, 0),
      );
    }
    for (const { sql, calls, errors, executionMs, p99Ms, maxMs } of report.statements) {
      assert.ok(p99Ms <= maxMs && maxMs <= executionMs && (executionMs > 0 || errors === calls), sql);
    }
  });
}
