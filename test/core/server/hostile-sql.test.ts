/**
 * Malicious SQL (design rules, "Broken WASM instances" and "Hostile SQL"): each statement completes or fails with a clear error
 * within about one step's time limit, and another client is served meanwhile.
 */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Failure, type Connection } from '../../support/client/connection.ts';
import { smallLimits, TestNode } from '../../support/cluster/node.ts';

/** How far a statement may exceed its time limit on a busy machine. */
const SLACK_MS = 1700;
const TOO_LONG = /maxStepMs|maxStatementMs/;
const TOO_BIG = /^string or blob too big$/;

const ENDLESS = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)';
const zeros = (bytes: number): string => `hex(zeroblob(${bytes / 2}))`;
const nested = (depth: number, open: string, close: string, core = '1'): string =>
  open.repeat(depth) + core + close.repeat(depth);

/** SQL and its expected error, or undefined if it succeeds. Scripts use EXEC_SQL, and everything else uses QUERY_SQL. */
const CASES: readonly (readonly [sql: string, failure: RegExp | undefined])[] = [
  // Time
  [`${ENDLESS} SELECT max(i) FROM n`, TOO_LONG],
  [`${ENDLESS} SELECT count(*) FROM n, n AS m`, TOO_LONG],
  [`${ENDLESS} SELECT i FROM n ORDER BY i DESC`, /maxStepMs|maxStatementMs|temporary files|out of memory/],
  [`${ENDLESS} SELECT group_concat(i) FROM n`, /maxStepMs|maxStatementMs|too big/],
  [`${ENDLESS} SELECT json_group_array(i) FROM n`, /maxStepMs|maxStatementMs|too big/],
  [
    `${ENDLESS} SELECT DISTINCT randomblob(1000) FROM n LIMIT 1 OFFSET 100000000`,
    /maxStepMs|maxStatementMs|temporary files|out of memory/,
  ],
  [
    `${ENDLESS} SELECT sum(i) OVER (ORDER BY i DESC ROWS BETWEEN 1000000 PRECEDING AND CURRENT ROW) FROM n`,
    /maxStepMs|maxStatementMs|temporary files|out of memory/,
  ],
  [
    `SCRIPT CREATE TABLE IF NOT EXISTS fill (a); ${ENDLESS} INSERT INTO fill SELECT randomblob(1000) FROM n`,
    /maxStepMs|changes more than/,
  ],
  [`SCRIPT ${ENDLESS} INSERT INTO none SELECT i FROM n`, /no such table/],
  // A quadratic search takes many seconds. The linear one fits the time limit even before V8 has optimized it.
  [`SELECT instr(${zeros(300_000)}, ${zeros(150_000)} || '1')`, undefined],
  [`SELECT length(replace(${zeros(300_000)}, ${zeros(150_000)} || '1', ''))`, undefined],
  [`SELECT trim(${zeros(200_000)}, ${zeros(100_000)} || '1')`, undefined],
  [`SELECT trim(${zeros(100_000)}, replace(${zeros(100_000)}, '0', '1') || '0')`, undefined],
  [
    `${ENDLESS}, s(c) AS (SELECT group_concat(char(i + 255), '') FROM (SELECT i FROM n LIMIT 20000))
     SELECT trim(${zeros(1_000_000)}, c || '0') FROM s`,
    /would take too long|maxStatementMs/,
  ],
  [`SELECT ${zeros(50_000)} LIKE '${'%0'.repeat(400)}%1'`, undefined],
  [`SELECT ${zeros(50_000)} GLOB '${'*[0-9]'.repeat(150)}*x'`, undefined],
  [`SELECT ${zeros(2_000_000)} LIKE '%${'0'.repeat(900)}1'`, TOO_LONG],
  [`SELECT ${zeros(2_000_000)} GLOB '*${'[0-9]'.repeat(180)}x'`, TOO_LONG],
  [`SELECT 'a' LIKE '${'%a'.repeat(12_000)}'`, /pattern too complex/],
  // Thousands of calls between two clock reads
  [
    `SELECT ${Array.from({ length: 2000 }, (_, i) => `length(hex(zeroblob(${900_000 + i})))`).join()}`,
    /maxStepMs|out of memory/,
  ],
  // The compiler
  [
    `SELECT ${Array.from({ length: 2000 }, (_, i) => `sum(i + ${i}) OVER (ORDER BY i + ${i})`).join()} FROM (SELECT 1 AS i)`,
    TOO_LONG,
  ],
  ["SELECT hex(randomblob(400000)) REGEXP '[0-7].{900}[^0-9A-F]'", TOO_LONG],
  // Size
  ["SELECT zeroblob(999999999) || 'x'", TOO_BIG],
  ['SELECT randomblob(900000000)', TOO_BIG],
  ['SELECT hex(zeroblob(1900000))', TOO_BIG],
  ["SELECT printf('%*d', 2000000000, 1)", /too big|out of memory/],
  ["SELECT printf('%.*f', 2000000000, 1.0)", TOO_BIG],
  ["SELECT printf('%.*c', 2000000000, 'x')", /too big|out of memory/],
  ["SELECT replace(hex(zeroblob(900000)), '0', hex(zeroblob(900000)))", TOO_BIG],
  [`SELECT ${Array.from({ length: 100 }, () => 'zeroblob(1900000)').join()}`, /too big|larger than|out of memory/],
  [`SELECT length(${Array.from({ length: 60 }, () => 'randomblob(1900000)').join(' || ')})`, TOO_BIG],
  // Depth and number
  [`SELECT ${nested(5000, '(', ')')}`, /parser stack overflow|too large|Recursion limit/],
  [`SELECT 1 ${'+ 1 '.repeat(900)}`, undefined],
  [`SELECT 1 ${'+ 1 '.repeat(20_000)}`, /Expression tree is too large/],
  [`SELECT ${'NOT '.repeat(50_000)}1`, /parser stack overflow|too large|Recursion limit/],
  [`SELECT ${nested(2000, 'abs(', ')')}`, /parser stack overflow|too large|Recursion limit/],
  [
    `SELECT * FROM ${nested(500, '(SELECT * FROM ', ')', '(SELECT 1)')}`,
    /parser stack overflow|too large|Recursion limit|nesting/,
  ],
  [`SELECT 1 IN (${Array.from({ length: 100_000 }, (_, i) => i).join()})`, undefined],
  [`SELECT ${Array.from({ length: 2001 }, () => '1').join()}`, /too many columns in result set/],
  [`CREATE TABLE wide (${Array.from({ length: 2001 }, (_, i) => `c${i}`).join()})`, /too many columns on wide/],
  [`SELECT 1 ${'UNION ALL SELECT 1 '.repeat(600)}`, /too many terms in compound SELECT/],
  [
    `SELECT * FROM ${Array.from({ length: 65 }, (_, i) => `(SELECT 1) AS t${i}`).join()}`,
    /at most 64 tables in a join/,
  ],
  ['SELECT ?32767', /variable number must be between/],
  [`SELECT max(${Array.from({ length: 1001 }, () => '1').join()})`, /too many arguments/],
  // JSON
  [`SELECT json('${nested(1500, '[', ']', '')}')`, /malformed JSON/],
  [`SELECT json_valid('${nested(100_000, '[', ']', '')}')`, undefined],
  [`SELECT count(*) FROM json_tree('${nested(900, '[', ']', '1')}')`, undefined],
  [`SELECT json_extract('[]', '$${'[0]'.repeat(50_000)}')`, undefined],
  [`SELECT json_set('[' || replace(${zeros(50_000)}, '0', '1,') || '1]' ${", '$[0]', 1".repeat(490)})`, undefined],
  [
    `${ENDLESS}, o(j) AS (SELECT json_group_object('a' || i, 1) FROM (SELECT i FROM n LIMIT 30000))
     SELECT json_patch(j, replace(j, 'a', 'b')) FROM o`,
    /would take too long/,
  ],
  // Unbounded triggers and foreign keys
  [
    `SCRIPT PRAGMA recursive_triggers = 1; CREATE TABLE r (a);
     CREATE TRIGGER rt AFTER INSERT ON r BEGIN INSERT INTO r VALUES (new.a + 1); END; INSERT INTO r VALUES (1)`,
    /triggers nested too deep/,
  ],
  ['SCRIPT CREATE VIEW v1 AS SELECT * FROM v1; CREATE TABLE v2 AS SELECT * FROM v1', /circularly defined/],
  // Access outside the database
  ["ATTACH '/etc/passwd' AS p", /not authorized|attach/i],
  ["ATTACH 'file:x?mode=memory' AS p", /not authorized|attach/i],
  ["VACUUM INTO '/tmp/copy'", /authorization denied/],
  ["SELECT load_extension('x')", /not authorized|no such function/],
  ["SELECT readfile('/etc/passwd')", /no such function/],
  ["SELECT writefile('/tmp/x', 'x')", /no such function/],
  ["SELECT fts3_tokenizer('x')", /no such function|not authorized|fts3tokenize|unknown tokenizer/],
  ['SELECT * FROM generate_series(1, 1e18)', /no such table/],
  [
    'UPDATE sqlite_dbpage SET data = zeroblob(4096) WHERE pgno = 1',
    /not authorized|prohibited|may not be modified|no such table/,
  ],
  ['SELECT * FROM sqlite_dbpage', /not authorized|prohibited|no such table/],
  // Settings that affect all clients
  ['SCRIPT PRAGMA writable_schema = 1; DELETE FROM sqlite_schema', /not authorized|may not be modified/],
  ['PRAGMA hard_heap_limit = 1', undefined],
  ['PRAGMA soft_heap_limit = 1', undefined],
  ["PRAGMA temp_store_directory = '/'", /not authorized/],
  ['PRAGMA mmap_size = 1000000000', undefined],
  ['PRAGMA locking_mode = exclusive', /not authorized/],
  ['PRAGMA journal_mode = off', /not authorized/],
  ['PRAGMA cache_size = -100000000', undefined],
  ['PRAGMA page_size = 512', /not authorized/],
  ['PRAGMA schema_version = 1', undefined],
  // Virtual tables
  [
    "SCRIPT CREATE VIRTUAL TABLE fts USING fts5(a); INSERT INTO fts VALUES ('x'); INSERT INTO fts(fts, rank) VALUES ('pgsz', 1)",
    /logic error|not authorized/,
  ],
  [`SELECT * FROM fts WHERE fts MATCH '${nested(5000, '(', ')', 'x')}'`, /parser stack overflow|fts5/],
  [`SELECT * FROM fts WHERE fts MATCH '${'x* NEAR '.repeat(500)}x'`, undefined],
  [
    "SCRIPT CREATE VIRTUAL TABLE doc USING fts5(a); INSERT INTO doc VALUES (replace(hex(zeroblob(30000)), '0', 'a b '))",
    undefined,
  ],
  ["SELECT snippet(doc, 0, '<', '>', '', 10) FROM doc WHERE doc MATCH 'a OR b'", TOO_LONG],
  ['UPDATE fts_data SET block = randomblob(100)', /may not be modified/],
  ['SCRIPT CREATE VIRTUAL TABLE rt2 USING rtree(id, a, b); INSERT INTO rt2 VALUES (1, 2, 1)', /constraint failed/],
  ['SELECT count(*) FROM dbstat', undefined],
  ['CREATE VIRTUAL TABLE x USING no_such_module(1)', /no such module/],
];

let node: TestNode;
before(async () => {
  node = await TestNode.start({ engine: smallLimits });
  // The node measures steps in CPU time.
  const { clock } = node.host;
  const offsetMs = clock.monotonicMs() - processorMs();
  clock.monotonicMs = () => offsetMs + processorMs();
});
after(() => node.close());

async function answerOf(connection: Connection, sql: string): Promise<string | undefined> {
  try {
    if (sql.startsWith('SCRIPT ')) await connection.exec(sql.slice('SCRIPT '.length));
    else await connection.query(sql);
    return undefined;
  } catch (error) {
    if (error instanceof Failure) return error.message;
    throw error;
  }
}

/** Returns the CPU time of this process, in which the node runs. Other load on the machine does not increase it. */
function processorMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

test(
  'every pathological statement gets a response in time while another client is served',
  { timeout: 120_000 },
  async () => {
    const other = await node.connect('other');
    await other.exec('CREATE TABLE t (a)');
    // The first long read starts a thread, which takes extra CPU time.
    await answerOf(other, `${ENDLESS} SELECT max(i) FROM n`);
    // Two threads use CPU time concurrently: one runs the statement, and the other writes.
    const limitMs = 2 * (smallLimits.maxStepMs + SLACK_MS);
    const wrong: string[] = [];
    let written = 0;
    for (const [sql, expected] of CASES) {
      const hostile = await node.connect('hostile');
      const startMs = processorMs();
      let over = false;
      const answered = answerOf(hostile, sql).finally(() => {
        over = true;
      });
      let longestMs = 0;
      do {
        const askedMs = processorMs();
        await other.exec('INSERT INTO t VALUES (1)');
        written++;
        longestMs = Math.max(longestMs, processorMs() - askedMs);
      } while (!over);
      const message = await answered;
      const tookMs = processorMs() - startMs;
      const fits = expected === undefined ? message === undefined : message !== undefined && expected.test(message);
      const text = sql.length > 150 ? `${sql.slice(0, 150)}...` : sql;
      if (!fits) wrong.push(`${text}: ${message ?? 'it runs'}`);
      if (tookMs > limitMs) wrong.push(`${text}: answered after ${Math.round(tookMs)} ms`);
      if (longestMs > limitMs) wrong.push(`${text}: the other waited ${Math.round(longestMs)} ms`);
      hostile.close();
    }
    assert.deepEqual(wrong, []);
    assert.equal(await other.value('SELECT count(*) FROM t'), written);
    assert.deepEqual(await (await node.connect('hostile')).query('PRAGMA integrity_check'), [['ok']]);
  },
);
