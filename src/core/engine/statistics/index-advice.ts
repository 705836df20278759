/**
 * Proposes indexes for a statement (design rules, "Index advice").
 *
 * SQLite's planner does the search, on an empty copy of the schema. It is offered an index for every column that the statement
 * may use, and picks some. Each picked index is extended while the plan improves. The planner assumes that every index is
 * selective, so a sample of the real rows then decides whether the index is worth proposing.
 */

import { isBareIdentifier } from '../../../base/sql/keywords.ts';
import { LIST_ELLIPSIS } from '../../../base/sql/normalize.ts';
import { foldCase, quoteName, quoteText, unquote } from '../../../base/sql/quote.ts';
import { tokensOf } from '../../../base/sql/tokens.ts';
import type { Explanation, IndexAdvice, PlanStep } from '../../../base/lib/statement-statistics.ts';
import { SqlError, type SqlConnection } from '../../sqlite/index.ts';
import { cascadeLookups } from './cascade-lookups.ts';
import { QueryPlanner } from './planner.ts';

const SAMPLE_ROWS = 20_000;
/** Smaller tables get no index advice, because scanning them costs about as much as the request itself. */
const MIN_TABLE_ROWS = 200;
/** If a lookup matches a larger fraction of the table, a scan is about as fast. */
const MAX_MATCHED_FRACTION = 0.05;
/** The largest fraction of the table that an index's most frequent key may match. */
const MAX_TOP_VALUE_FRACTION = 0.2;
/** The assumed number of values in an IN list, because the statistics do not record the real number. */
const ASSUMED_IN_VALUES = 20;
const MAX_INDEX_TERMS = 4;
/** The maximum average size of the columns that are added to make an index covering, in bytes. */
const MAX_COVERED_BYTES = 32;
/** The functions that are tried in expression indexes. */
const INDEXABLE_FUNCTIONS = ['lower', 'upper', 'date'];

const FILTER_OPCODES = /^(?:Eq|Ne|Lt|Le|Gt|Ge|If|IfNot|NotNull|Found|NotFound)$/;

interface SampledTable {
  readonly name: string;
  /** The table's row count, capped at `SAMPLE_ROWS`. */
  readonly rows: number;
  /** Returns a query that evaluates the expressions in `results` on a sample of `rows` rows. */
  readonly sample: (results: string) => string;
  /** The columns that the statement may use, as SQL. */
  readonly columns: readonly string[];
  readonly columnCount: number;
  /** The candidate index terms: `columns`, and expressions over them. */
  readonly terms: readonly string[];
}

interface CandidateIndex {
  readonly name: string;
  readonly table: SampledTable;
  terms: readonly string[];
}

/** How one step of a plan uses an index. */
interface IndexUse {
  readonly isSearch: boolean;
  readonly isCovering: boolean;
  /** The number of leading terms that are compared for equality. */
  readonly equalities: number;
  readonly hasRange: boolean;
}

/** Returns proposed indexes. Throws SqlError. */
function adviseIndexes(database: QueryPlanner, sql: string, evidence: ScanEvidence): IndexAdvice[] {
  const lookups = evidence.mayScan ? cascadeLookups(database, sql) : [];
  return database.withSchemaCopy(copy => {
    const advice = new IndexAdvisor(database, copy, sql, evidence).advise();
    for (const lookup of lookups.filter(one => costOf(copy.plan(one)) > 0)) {
      const more = new IndexAdvisor(database, copy, lookup, { ...evidence, yieldRatio: undefined }).advise();
      advice.push(...more.filter(index => advice.every(other => other.sql !== index.sql)));
    }
    return advice;
  });
}

class IndexAdvisor {
  readonly #database: QueryPlanner;
  readonly #schemaCopy: QueryPlanner;
  readonly #sql: string;
  /** The names and keywords in the statement and in the views that it uses, in lowercase. */
  readonly #words: Set<string>;
  /** The columns that IN compares with several values, in lowercase. */
  readonly #inListColumns: Set<string>;
  readonly #originalPlan: PlanStep[];
  readonly #tables: SampledTable[];
  readonly #isWrite: boolean;
  readonly #readsManyRows: boolean;
  /** The fraction of scanned rows that matched a single-table statement. Undefined if the statistics do not reveal it. */
  readonly #matchedFraction: number | undefined;
  /** Whether the statistics show that few of the scanned rows satisfied the conditions. */
  readonly #matchesFewRows: boolean;

  constructor(database: QueryPlanner, copy: QueryPlanner, sql: string, { yieldRatio, readsManyRows }: ScanEvidence) {
    this.#readsManyRows = readsManyRows;
    this.#database = database;
    this.#schemaCopy = copy;
    this.#sql = sql;
    this.#words = new Set(wordsOf(sql));
    const views = new Map(
      copy.rows("SELECT lower(name), sql FROM sqlite_schema WHERE type = 'view'") as [string, string][],
    );
    for (const word of this.#words) for (const inner of wordsOf(views.get(word) ?? '')) this.#words.add(inner);
    this.#inListColumns = new Set(inListColumnsOf(sql));
    this.#originalPlan = copy.plan(sql);
    const program = copy.rows(`EXPLAIN ${sql}`);
    const has = (opcode: string): boolean => program.some(row => row[1] === opcode);
    const roots = program.filter(row => /^Open(?:Read|Write)$/.test(row[1]!) && row[4] === '0').map(row => row[3]);
    const names = `SELECT DISTINCT tbl_name FROM sqlite_schema WHERE rootpage IN (${roots.join()}) AND tbl_name NOT GLOB 'sqlite_*'`;
    this.#isWrite = has('OpenWrite');
    this.#tables = copy.rows(names).map(([name]) => this.#describeTable(name!));
    // A LIMIT on a single unsorted scan ends that scan, so it hides no row that was read. Prisma adds one to every query.
    const isPlainScan = this.#originalPlan.length === 1;
    const hidesMatches =
      has('AggStep') || this.#mentions('distinct', 'group') || (this.#mentions('limit') && !isPlainScan);
    this.#matchedFraction = hidesMatches || countTableSteps(this.#originalPlan) !== 1 ? undefined : yieldRatio;
    this.#matchesFewRows = !hidesMatches && (yieldRatio ?? 1) <= MAX_MATCHED_FRACTION;
  }

  #mentions(...words: string[]): boolean {
    return words.some(word => this.#words.has(word));
  }

  #describeTable(name: string): SampledTable {
    const count = `SELECT count(*) FROM (SELECT 1 FROM ${quoteName(name)} LIMIT ${SAMPLE_ROWS})`;
    const all = this.#schemaCopy.rows(`SELECT name FROM pragma_table_xinfo(${quoteText(name)})`).flat();
    // Include foreign key columns, because a write also searches for the rows that refer to the changed ones.
    const keys = this.#isWrite
      ? this.#schemaCopy.rows(`SELECT "from" FROM pragma_foreign_key_list(${quoteText(name)})`).flat()
      : [];
    const columns = all.filter(column => this.#words.has(foldCase(column)) || keys.includes(column)).map(sqlName);
    const functions = INDEXABLE_FUNCTIONS.filter(word => this.#words.has(word));
    const terms = columns.flatMap(column => [
      column,
      ...functions.map(word => `${word}(${column})`),
      ...(this.#mentions('nocase') ? [`${column} COLLATE NOCASE`] : []),
    ]);
    const rows = Number(this.#database.rows(count)[0]![0]);
    const hasRowid =
      this.#schemaCopy.rows(`SELECT 1 FROM pragma_table_list(${quoteText(name)}) WHERE NOT wr`).length > 0;
    // Include the newest rows, because the oldest have no values in a column that was added later.
    const orders = hasRowid && rows === SAMPLE_ROWS ? ['ORDER BY _rowid_', 'ORDER BY _rowid_ DESC'] : [''];
    const parts = orders.map(order => `${quoteName(name)} ${order} LIMIT ${rows / orders.length}`);
    const sample = (results: string): string =>
      parts.map(part => `SELECT * FROM (SELECT ${results} FROM ${part})`).join(' UNION ALL ');
    return { name, rows, sample, columns, columnCount: all.length, terms };
  }

  advise(): IndexAdvice[] {
    if (!this.#tables.some(({ rows }) => rows >= MIN_TABLE_ROWS)) return [];
    let pool = this.#tables
      .flatMap(table => table.terms.map(term => ({ table, terms: [term] })))
      .map((candidate, number): CandidateIndex => ({ ...candidate, name: `dqlite_candidate_${number}_` }));
    for (;;) {
      const offered = this.#planWith(pool);
      const picked = pool.filter(candidate => usesOf(offered, candidate).length > 0).map(single => ({ ...single }));
      for (const candidate of picked) this.#extendIndex(candidate, picked);
      const rejected = picked.find(
        candidate => !this.#isBeneficial(candidate, picked) && !this.#makeCovering(candidate, picked),
      );
      if (rejected === undefined) return this.#nameAndVerify(this.#dropUnneeded(picked));
      pool = pool.filter(({ name }) => name !== rejected.name);
    }
  }

  #withIndexes<T>(indexes: readonly CandidateIndex[], work: () => T): T {
    const copy = this.#schemaCopy;
    copy.rows('SAVEPOINT trial');
    for (const index of indexes) copy.rows(definitionOf(index));
    const answer = work();
    copy.rows('ROLLBACK TO trial');
    copy.rows('RELEASE trial');
    return answer;
  }

  #planWith(indexes: readonly CandidateIndex[]): PlanStep[] {
    return this.#withIndexes(indexes, () => this.#schemaCopy.plan(this.#sql));
  }

  /** Whether the compiled statement still filters the rows that the indexes find. Ignores the LIMIT test, which follows MustBeInt. */
  #filtersRows(indexes: readonly CandidateIndex[]): boolean {
    const opcodes = this.#withIndexes(indexes, () => this.#schemaCopy.rows(`EXPLAIN ${this.#sql}`)).map(row => row[1]!);
    return opcodes.some((opcode, i) => FILTER_OPCODES.test(opcode) && opcodes[i - 1] !== 'MustBeInt');
  }

  /** Appends terms as long as the plan uses them, to narrow the search or to avoid a sort. */
  #extendIndex(candidate: CandidateIndex, all: readonly CandidateIndex[]): void {
    const score = (terms: readonly string[]): number => {
      candidate.terms = terms;
      const plan = this.#planWith(all);
      const uses = usesOf(plan, candidate).map(({ equalities, hasRange }) => 8 * equalities + (hasRange ? 1 : 0));
      return Math.max(-Infinity, ...uses) - 4 * countSorts(plan);
    };
    let best = { terms: candidate.terms, score: score(candidate.terms) };
    for (let length = 1; length < MAX_INDEX_TERMS && best.terms.length === length; length++) {
      const { terms } = best;
      const unused = candidate.table.terms.filter(term => !terms.includes(term));
      const descending = this.#mentions('desc') ? unused.map(term => `${term} DESC`) : [];
      for (const term of [...unused, ...descending]) {
        const longer = { terms: [...terms, term], score: score([...terms, term]) };
        if (longer.score > best.score) best = longer;
      }
    }
    // Put a selective term first. Otherwise the planner could pick this index for other statements and slow them down.
    const first =
      best.terms.length > 1 && best.terms.find(term => this.#isSelective({ ...candidate, terms: [term] }, 1));
    const reordered = first ? [first, ...best.terms.filter(term => term !== first)] : best.terms;
    candidate.terms = score(reordered) >= best.score ? reordered : best.terms;
  }

  /** Returns whether there is evidence that each use of the index reads fewer rows or pages than a scan. */
  #isBeneficial(candidate: CandidateIndex, all: readonly CandidateIndex[]): boolean {
    const plan = this.#planWith(all);
    const uses = usesOf(plan, candidate);
    const { table, terms } = candidate;
    const [matched, isExact] = [this.#matchedFraction, !this.#filtersRows(all)];
    // With LIMIT, avoiding a sort stops the query early. Require `isExact`: a scan can win if another condition rejects most rows.
    const stopsEarly = isExact && countSorts(plan) < countSorts(this.#originalPlan) && this.#mentions('limit');
    const isNarrow = 2 * terms.length <= table.columnCount && countTableSteps(plan) === 1;
    const helps = ({ isSearch, isCovering, equalities, hasRange }: IndexUse): boolean => {
      if (stopsEarly || (isSearch && isCovering && isNarrow && !this.#isWrite)) return true;
      if ((equalities === 0 && !hasRange) || (matched ?? 0) > MAX_MATCHED_FRACTION) return false;
      if (isExact && matched !== undefined) return true;
      const isList = wordsOf(terms.slice(0, equalities).join()).some(word => this.#inListColumns.has(word));
      if (equalities === 0 || this.#mayLookUpMostKeys(plan, isList)) return false;
      return this.#isSelective(candidate, equalities, isList ? ASSUMED_IN_VALUES : 1);
    };
    return uses.length > 0 && uses.every(helps);
  }

  /** Whether an IN subquery or a new outer loop may return so many rows that a lookup for each is slower than one scan. */
  #mayLookUpMostKeys(plan: readonly PlanStep[], isList: boolean): boolean {
    if (this.#matchesFewRows) return false;
    return plan.some(({ parent, detail }) => {
      const isInList = isList && plan.some(step => step.id === parent && step.detail.startsWith('LIST SUBQUERY'));
      if (detail.startsWith('SCAN ')) return isInList && !detail.includes(' VIRTUAL TABLE ');
      return (isInList || this.#originalPlan.every(step => step.detail !== detail)) && this.#isWideSearch(detail);
    });
  }

  /** Whether a step searches a range or an unselective key of an existing index. */
  #isWideSearch(detail: string): boolean {
    const [, index, conditions] = / USING (?:COVERING )?INDEX (.+) \((.+)\)/.exec(detail) ?? [];
    if (index === undefined) return /PRIMARY KEY \([^=]*\)/.test(detail);
    const columns = this.#schemaCopy.rows(
      `SELECT tbl_name, c.name FROM sqlite_schema s, pragma_index_info(s.name) c WHERE s.name = ${quoteText(index)}`,
    );
    const table = this.#tables.find(({ name }) => name === columns[0]?.[0]);
    const keys = columns.filter(([, name]) => conditions!.split(' AND ').includes(`${name}=?`));
    if (table === undefined || /(?:rowid|<expr>)=/.test(conditions!)) return false;
    return (
      keys.length === 0 || !this.#isSelective({ table, terms: keys.map(([, name]) => sqlName(name!)) }, keys.length)
    );
  }

  /** Whether `lookups` index lookups match few sampled rows, if each value is searched as often as it occurs. */
  #isSelective({ table, terms }: Omit<CandidateIndex, 'name'>, equalities: number, lookups = 1): boolean {
    const keys = terms.slice(0, equalities).map(term => term.replace(/ DESC$/, ''));
    const aliases = keys.map((_, i) => `k${i}`);
    const sample = table.sample(keys.map((key, i) => `${key} AS k${i}`).join());
    // Exclude NULL keys unless the statement uses IS, the only operator that matches NULL.
    const filter = this.#mentions('is', 'isnull') ? '' : `WHERE ${aliases.map(key => `${key} NOT NULL`).join(' AND ')}`;
    const groups = `SELECT count(*) AS n FROM (${sample}) ${filter} GROUP BY ${aliases.join()}`;
    const [mean, max] = this.#database.rows(`SELECT total(n * n) / max(1, total(n)), max(n) FROM (${groups})`)[0]!;
    return (
      Number(mean) <= Math.max(1, (MAX_MATCHED_FRACTION * table.rows) / lookups) &&
      Number(max) <= Math.max(1, MAX_TOP_VALUE_FRACTION * table.rows)
    );
  }

  /** Adds the statement's other columns if they are small. A covering index helps even if many rows match. */
  #makeCovering(candidate: CandidateIndex, all: readonly CandidateIndex[]): boolean {
    const { table, terms } = candidate;
    const others = table.columns.filter(column => !terms.includes(column));
    const length = terms.length + others.length;
    if (others.length === 0 || length > MAX_INDEX_TERMS || 2 * length > table.columnCount) return false;
    const bytes = others.map(column => `ifnull(octet_length(${column}), 0)`).join(' + ');
    const sample = table.sample(`${bytes} AS n`);
    if (Number(this.#database.rows(`SELECT avg(n) FROM (${sample})`)[0]![0]) > MAX_COVERED_BYTES) return false;
    candidate.terms = [...terms, ...others];
    if (!this.#isBeneficial(candidate, all)) return false;
    for (const column of others) {
      const longer = candidate.terms;
      candidate.terms = longer.filter(term => term !== column);
      if (!this.#isBeneficial(candidate, all)) candidate.terms = longer;
    }
    return true;
  }

  /** Returns the cost of the plan with these indexes. If the executions have read many rows, a wide search counts as half a scan. */
  #costWith(indexes: readonly CandidateIndex[]): number {
    return this.#withIndexes(indexes, () => {
      const plan = this.#schemaCopy.plan(this.#sql);
      const wide = this.#readsManyRows ? plan.filter(({ detail }) => this.#isWideSearch(detail)) : [];
      return costOf(plan) + wide.length / 2;
    });
  }

  /** Removes the indexes that only change the join order or are on a small table, unless other indexes need them. */
  #dropUnneeded(picked: readonly CandidateIndex[]): readonly CandidateIndex[] {
    let needed = picked;
    const cost = this.#costWith(picked);
    if (cost >= this.#costWith([])) return [];
    for (const candidate of picked.toSorted((a, b) => a.table.rows - b.table.rows)) {
      const rest = needed.filter(other => other !== candidate);
      const isMinor = candidate.table.rows < MIN_TABLE_ROWS || this.#costWith(rest) <= cost;
      if (isMinor && rest.every(other => this.#isBeneficial(other, rest))) needed = rest;
    }
    return needed;
  }

  /** Names the indexes, and checks that the planner uses each one under its final definition. If not, returns no advice. */
  #nameAndVerify(indexes: readonly CandidateIndex[]): IndexAdvice[] {
    const taken = new Set(this.#schemaCopy.rows('SELECT name FROM sqlite_schema').map(([name]) => foldCase(name!)));
    const named = indexes.map(index => {
      const stem = foldCase([index.table.name, ...index.terms, 'idx'].join(' '))
        .replaceAll(/[^\p{L}\d]+/gu, '_')
        .replace(/^_/, '');
      let name = stem;
      for (let number = 2; taken.has(name); number++) name = `${stem}${number}`;
      taken.add(name);
      return { ...index, name };
    });
    const plan = this.#planWith(named);
    if (!named.every(index => usesOf(plan, index).length > 0)) return [];
    return named.map(index => ({ sql: definitionOf(index), plan }));
  }
}

const sqlName = (name: string): string => (isBareIdentifier(name) ? name : quoteName(name));

const definitionOf = ({ name, table, terms }: CandidateIndex): string =>
  `CREATE INDEX ${sqlName(name)} ON ${sqlName(table.name)} (${terms.join(', ')})`;

const wordsOf = (sql: string): string[] =>
  Array.from(tokensOf(sql), ({ start, end }) => foldCase(unquote(sql.slice(start, end))));

function inListColumnsOf(sql: string): string[] {
  const words = wordsOf(sql).filter(word => word !== '(' && word !== ')');
  return words.filter((_, i) => words[i + 1] === 'in' && (words[i + 2] !== '?' || words[i + 3] === ','));
}

function usesOf(plan: readonly PlanStep[], { name, terms }: CandidateIndex): IndexUse[] {
  return plan.flatMap(({ detail }) => {
    const [step = '', conditions] = `${detail} `.split(` INDEX ${name} `);
    if (conditions === undefined) return [];
    return {
      isSearch: step.startsWith('SEARCH '),
      isCovering: step.endsWith(' COVERING'),
      equalities: Math.min(terms.length, conditions.split('=?').length - 1),
      hasRange: /[<>][?(]/.test(conditions),
    };
  });
}

const countTableSteps = (plan: readonly PlanStep[]): number =>
  plan.filter(({ detail }) => /^(?:SCAN|SEARCH) /.test(detail)).length;

/** Counts the sorts in a plan. A partial sort, where an index provides the first ORDER BY terms, counts as half. */
function countSorts(plan: readonly PlanStep[]): number {
  const sorts = plan.filter(({ detail }) => /^USE TEMP B-TREE FOR .*ORDER BY$/.test(detail));
  return sorts.reduce((sum, { detail }) => sum + (detail.endsWith('FOR ORDER BY') ? 1 : 0.5), 0);
}

/** Returns a plan's cost: the number of full scans and sorts. A SEARCH without an index is a scan for min() or max(). */
export function costOf(plan: readonly PlanStep[]): number {
  const isScan = (detail: string): boolean =>
    /^SCAN (?!CONSTANT ROW)|USING AUTOMATIC /.test(detail) ||
    (detail.startsWith('SEARCH ') && !detail.includes(' USING '));
  return plan.filter(({ detail }) => isScan(detail)).length + countSorts(plan);
}

/** Statistics of a statement's real executions. Their plans can differ from the normalized statement's, which has no literals. */
export interface ScanEvidence {
  /** Whether any execution has scanned or sorted rows, or was canceled before its counters were known. */
  readonly mayScan: boolean;
  /** Whether the executions have read far more rows than they have returned or changed, even if through an index. */
  readonly readsManyRows: boolean;
  /** The ratio of returned or changed rows to scanned rows, or undefined if it is unknown. */
  readonly yieldRatio: number | undefined;
}

/** Matches the size in `CAST(a AS VARCHAR(?))`. It is removed, because it cannot be a parameter and has no effect. */
const CAST_TYPE_SIZE = /(\bas \w+(?: \w+)?) ?\(\?(?:, ?\?)?\)/gi;
/** Matches a LIMIT's row count. It is replaced by a constant, because an unbound parameter can give an unrealistic plan. */
const LIMIT_COUNT = /\b(limit (?:\?, ?)?)\?/gi;
/** Matches a condition without a column, such as the `WHERE 1=1` of query builders. It filters no rows. */
const CONSTANT_CONDITION = /(?<=\b(?:where|and) \(*)\? ?= ?\?(?= (?:and|order|group|limit)\b|\)|$)/gi;
/** The time limit for finding one statement's plan and index advice. */
export const EXPLAIN_TIMEOUT_MS = 3000;

/** Finds the query plan of a normalized statement, and index advice. It never runs the statement. */
export function explain(connection: SqlConnection, text: string, evidence: ScanEvidence, maxMs: number): Explanation {
  const sql = text
    .replaceAll(`(?${LIST_ELLIPSIS})`, '(?, ?)')
    .replaceAll(`)${LIST_ELLIPSIS}`, ')')
    .replaceAll(CAST_TYPE_SIZE, '$1')
    .replaceAll(CONSTANT_CONDITION, '1')
    .replaceAll(LIMIT_COUNT, '$1 20');
  const planner = new QueryPlanner(connection, connection.sqlite.environment.monotonicMs() + maxMs);
  let plan: PlanStep[] = [];
  try {
    plan = planner.plan(sql);
    const mayGain = evidence.readsManyRows || (evidence.mayScan && costOf(plan) > 0);
    return { plan, advice: mayGain ? adviseIndexes(planner, sql, evidence) : [] };
  } catch (error) {
    if (!(error instanceof SqlError)) throw error;
    return { plan, advice: [], error: error.message };
  }
}
