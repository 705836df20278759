/**
 * The seeded workload of the test of cached statements. SQLite can choose a plan for the values that are bound when it compiles a
 * statement, so each statement runs many times, and at most one parameter changes between two executions.
 *
 * Every result is independent of the plan: rows have a total order or are aggregated, and RETURNING has at most one row.
 */

import { SeededRandom } from '../../src/base/lib/random.ts';
import { plain, type Step, type TransactionUnit, type Unit, type Value } from './workload.ts';

const ROUNDS = 4;
const SERIES_PER_ROUND = 6;
const EXECUTIONS = 12;
const STEPS_PER_TRANSACTION = 4;
const TASKS = 96;
/** SQLite tracks the first 31 parameters one by one, and all later ones together. */
const TRACKED_PARAMETERS = 31;

const COLUMNS = 'id INTEGER PRIMARY KEY, deleted INT, done INT, owner INT, status TEXT, title TEXT COLLATE NOCASE';
const FLAGS = [0n, 1n];
const OWNERS = [1n, 2n, 3n, 2n ** 40n];
const STATUSES = ['open', 'closed', 'held'];
const TITLES = ['alpha', 'Alps', 'beta', 'Bet', 'gamma', 'a%'];
const PATTERNS = ['al%', 'be%', '%a', 'a_p%', 'gamma', '%'];
const LIMITS = [0n, 1n, 2n, 5n, 50n, -1n];
/** Values that any comparison can get instead of its usual ones. */
const OTHER_TYPES: readonly Value[] = [null, 0, 1, '0', '1', 0.5];

/** A `?` in a statement. */
interface Parameter {
  readonly first: Value;
  readonly values: readonly Value[];
}

/** SQL text, or a parameter in it. */
type Part = string | Parameter;

const isParameter = (part: Part): part is Parameter => typeof part !== 'string';

const literalOf = (value: Value): string => (typeof value === 'string' ? `'${value}'` : String(value));

/** Replaces the parameters with their first values. */
const withLiterals = (parts: readonly Part[]): string =>
  parts.map(part => (isParameter(part) ? literalOf(part.first) : part)).join('');

const sql = (texts: TemplateStringsArray, ...parts: readonly (Part | readonly Part[])[]): Part[] =>
  texts.flatMap((text, i) => [text, ...[parts[i] ?? []].flat()]);

const joined = (lists: readonly (readonly Part[])[], separator: string): Part[] =>
  lists.flatMap((list, i) => (i === 0 ? list : [separator, ...list]));

/** An index on `task`. A statement that can use it repeats its conditions and its key. */
interface Index {
  readonly key: readonly Part[];
  readonly conditions: readonly (readonly Part[])[];
}

export class PlanWorkload {
  readonly #random: SeededRandom;
  /** A setting moves the client's statements from the shared caches to those of its dedicated connection. */
  readonly #hasSetting: boolean;

  constructor(seed: number) {
    this.#random = new SeededRandom(seed);
    this.#hasSetting = seed % 3 === 0;
  }

  *units(): Generator<Unit> {
    for (const text of this.#tables()) yield { kind: 'other', step: plain(text) };
    if (this.#hasSetting)
      yield { kind: 'statement', step: { ...plain('PRAGMA recursive_triggers = ON'), isPlain: false } };
    for (let round = 0; round < ROUNDS; round++) yield* this.#round();
  }

  #tables(): string[] {
    const tasks = Array.from({ length: TASKS }, (_, i) => {
      const values = [FLAGS, FLAGS, [...OWNERS, null], STATUSES, TITLES].map(list => this.#random.pick<Value>(list));
      return `(${i + 1}, ${values.map(literalOf).join(', ')}, 0)`;
    });
    return [
      `CREATE TABLE original (${COLUMNS}, visits INT)`,
      `CREATE TABLE task (${COLUMNS}, visits INT)`,
      'CREATE TABLE tag (task INT, kind INT, hidden INT)',
      'CREATE TABLE picked (task INT)',
      `INSERT INTO original VALUES ${tasks.join(', ')}`,
      'INSERT INTO task SELECT * FROM original ORDER BY id',
      'INSERT INTO tag SELECT id * 7 % 61, id % 3, id % 2 FROM original ORDER BY id',
    ];
  }

  /** Creates some indexes, runs statements that can use them, and drops them. */
  *#round(): Generator<Unit> {
    const random = this.#random;
    const indexes = Array.from({ length: 1 + random.below(3) }, () => this.#index());
    for (const [i, { key, conditions }] of indexes.entries()) {
      const where = conditions.length === 0 ? '' : ` WHERE ${withLiterals(joined(conditions, ' AND '))}`;
      yield { kind: 'tuning', sql: `CREATE INDEX task_${i} ON task (${withLiterals(key)})${where}` };
    }
    yield { kind: 'tuning', sql: 'CREATE INDEX tag_task ON tag (task) WHERE hidden = 0 AND kind = 1' };
    for (let i = 0; i < SERIES_PER_ROUND; i++) yield* this.#series(this.#statement(random.pick(indexes)));
    for (const i of indexes.keys()) yield { kind: 'tuning', sql: `DROP INDEX task_${i}` };
    yield { kind: 'tuning', sql: 'DROP INDEX tag_task' };
  }

  #index(): Index {
    const random = this.#random;
    const key = random.pick([
      ['title'],
      ['title'],
      ['owner'],
      ['status'],
      ['lower(title)'],
      sql`owner + ${this.#parameter(FLAGS)}`,
      sql`substr(title, 1, ${this.#parameter([1n, 2n, 3n])})`,
    ]);
    const conditions = this.#shuffled(this.#conditions()).slice(0, random.pick([0, 1, 2, 2, 2, 3, 3, 4]));
    return { key, conditions };
  }

  /** Returns one random condition for each column. */
  #conditions(): Part[][] {
    const random = this.#random;
    const [owner, status] = [() => this.#comparand(OWNERS), () => this.#comparand(STATUSES)];
    return [
      sql`deleted = ${this.#comparand(FLAGS)}`,
      sql`done ${random.pick(['=', '=', '=', 'IS', '<>'])} ${this.#comparand(FLAGS)}`,
      random.pick([
        sql`owner ${random.pick(['=', '=', '>', '<='])} ${owner()}`,
        sql`owner IN (${owner()}, ${owner()})`,
        sql`(owner = ${owner()} OR owner IS NULL)`,
      ]),
      random.pick([sql`status = ${status()}`, sql`status = ${status()}`, sql`status IN (${status()}, ${status()})`]),
      random.pick([
        sql`title LIKE ${this.#parameter(PATTERNS)}`,
        sql`title GLOB ${this.#parameter(['al*', 'B*', '*'])}`,
      ]),
    ];
  }

  #parameter(values: readonly Value[], first: Value = this.#random.pick(values)): Parameter {
    return { first, values };
  }

  /** A parameter that sometimes gets a value of another type. */
  #comparand(values: readonly Value[]): Parameter {
    return this.#parameter([...values, ...values, this.#random.pick(OTHER_TYPES)], this.#random.pick(values));
  }

  /** Returns a WHERE clause that the index covers, until a parameter changes. */
  #where({ key, conditions }: Index): Part[] {
    const random = this.#random;
    const terms = conditions.map(parts => (random.chance(0.1) ? [withLiterals(parts)] : parts));
    if (terms.length === 0 || random.chance(0.3)) terms.push(random.pick(this.#conditions()));
    if (random.chance(0.2)) terms.push(sql`${key} >= ${this.#comparand([0n, 2n, 'b', 'c'])}`);
    const where = joined(random.chance(0.5) ? terms : this.#shuffled(terms), ' AND ');
    if (!random.chance(0.1)) return where;
    const padding = Array.from({ length: TRACKED_PARAMETERS - random.below(3) }, () => [this.#parameter([0n])]);
    return sql`id NOT IN (${joined(padding, ', ')}) AND ${where}`;
  }

  #statement(index: Index): Part[] {
    const where = this.#where(index);
    const order = sql`ORDER BY ${index.key}, id`;
    const limit = sql`LIMIT ${this.#parameter(LIMITS, 5n)}`;
    const tags = sql`hidden = ${this.#parameter(FLAGS, 0n)} AND kind = ${this.#parameter([0n, 1n, 2n], 1n)}`;
    const ids = sql`SELECT id FROM task WHERE ${where} ${order}`;
    const visit = 'UPDATE task SET visits = (3 * visits + id) % 1009';
    return this.#random.pick([
      ids,
      sql`${ids} ${limit}`,
      sql`${ids} ${limit} OFFSET ${this.#parameter([0n, 1n, 3n])}`,
      sql`SELECT count(*) AS n, sum(id * id) AS squares FROM task WHERE ${where}`,
      sql`SELECT id, kind FROM task JOIN tag ON task = id WHERE ${where} AND ${tags} ${order}, kind`,
      sql`SELECT id, count(kind) AS n FROM task LEFT JOIN tag ON task = id AND ${tags} WHERE ${where} GROUP BY id ORDER BY id`,
      sql`SELECT id FROM task WHERE ${where} AND EXISTS (SELECT 1 FROM tag WHERE task = id AND ${tags}) ${order}`,
      sql`SELECT task, kind FROM tag WHERE task IN (${ids} ${limit}) ORDER BY task, kind`,
      sql`SELECT id FROM (${ids} ${limit}) UNION SELECT task FROM tag WHERE ${tags} ORDER BY 1`,
      sql`${visit} WHERE ${where}`,
      sql`${visit} WHERE id = (${ids} LIMIT 1) RETURNING id`,
      sql`${visit} WHERE id IN (${ids} ${limit})`,
      sql`DELETE FROM task WHERE ${where}`,
      sql`DELETE FROM task WHERE id NOT IN (${ids} ${limit})`,
      sql`INSERT INTO picked ${ids} ${limit}`,
    ]);
  }

  /** Returns the executions of one statement. Each has the values of the one before it, except for at most one. */
  #executions(parts: readonly Part[]): Step[] {
    const random = this.#random;
    const text = parts.map(part => (isParameter(part) ? '?' : part)).join('');
    const parameters = parts.filter(isParameter);
    const variable = [...parameters.keys()].filter(i => parameters[i]!.values.length > 1);
    const values = parameters.map(({ first }) => first);
    const changes: { readonly position: number; readonly previous: Value }[] = [];
    return Array.from({ length: EXECUTIONS }, (_, execution) => {
      if (execution < 2 || variable.length === 0 || random.chance(0.15)) return plain(text, ...values);
      if (changes.length > 0 && random.chance(0.65)) {
        const { position, previous } = changes.pop()!;
        values[position] = previous;
      } else {
        const position = random.pick(variable);
        const previous = values[position]!;
        changes.push({ position, previous });
        values[position] = random.pick(parameters[position]!.values.filter(value => value !== previous));
      }
      return plain(text, ...values);
    });
  }

  /** Runs a statement's executions one by one or in transactions, and then checks what they have written. */
  *#series(parts: readonly Part[]): Generator<Unit> {
    const random = this.#random;
    const executions = this.#executions(parts);
    const isInTransactions = random.chance(0.4);
    const analysis = random.chance(0.3) ? random.below(EXECUTIONS / STEPS_PER_TRANSACTION) : undefined;
    for (let group = 0; executions.length > 0; group++) {
      if (group === analysis) yield { kind: 'tuning', sql: 'ANALYZE' };
      const steps = executions.splice(0, STEPS_PER_TRANSACTION).flatMap(withRefill);
      if (isInTransactions) yield this.#transaction(steps);
      else for (const step of steps) yield { kind: 'statement', step };
    }
    yield { kind: 'statement', step: CHECKSUMS };
  }

  #transaction(steps: readonly Step[]): TransactionUnit {
    const random = this.#random;
    return {
      kind: 'transaction',
      begin: 'BEGIN IMMEDIATE',
      steps,
      commits: random.chance(0.9),
      rival: plain('UPDATE task SET done = 1 - done WHERE id = ?', BigInt(1 + random.below(TASKS))),
      readsIds: random.chance(0.5),
      blocked: -1,
    };
  }

  #shuffled<T>(items: readonly T[]): T[] {
    const rest = [...items];
    return items.flatMap(() => rest.splice(this.#random.below(rest.length), 1));
  }
}

const CHECKSUMS = plain(
  'SELECT (SELECT sum(id * visits) FROM task) AS visits, (SELECT sum(rowid * task) FROM picked) AS picked',
);
const REFILL = plain('INSERT INTO task SELECT * FROM original WHERE id NOT IN (SELECT id FROM task) ORDER BY id');

/** Restores the rows that a step deletes. The number of restored rows and the last id show which ones they were. */
const withRefill = (step: Step): Step[] => (step.sql.startsWith('DELETE') ? [step, REFILL] : [step]);
