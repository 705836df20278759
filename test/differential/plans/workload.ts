/**
 * The seeded workload of the tests of the planner and of cached statements. Each round creates indexes, usually with statistics,
 * and runs several series. A series runs one statement many times, directly or inside a view or a trigger, and undoes its writes.
 *
 * SQLite can choose a plan for the values that are bound when it compiles a statement. So in half of the series, at most one
 * parameter changes between two executions. In the others, the values come from one row after another.
 *
 * The tables are skewed, and have collations and composite, partial and expression indexes. The statements have
 * aggregates, `IN` lists, `NULLS` orders, windows, CTEs and joins, or update and delete rows. They avoid the known
 * faults of SQLite (docs/reference/sqlite-faults.md). The reference is `node:sqlite`, which has no indexes and compiles
 * every call anew.
 */

import { plain, type Step, type TransactionUnit, type Unit, type Value } from '../workload.ts';
import { Dice } from './dice.ts';
import { hint, isParameter, withLiterals, type Part } from './parts.ts';
import { Statements, type Statement } from './statements.ts';
import { Table } from './tables.ts';

const ROUNDS = 4;
const SERIES_PER_ROUND = 8;
const EXECUTIONS = 12;
const EVICTIONS = 16;
const STEPS_PER_TRANSACTION = 4;
/** Sizes in bytes around those at which a row or an index entry needs overflow pages. */
const PAYLOAD_SIZES = [1, 480, 480, 990, 2000, 2000, 100_000];

const unordered = (text: string, ...values: readonly Value[]): Step => ({
  ...plain(text, ...values),
  isUnordered: true,
});
const byOther = (text: string): Unit => ({ kind: 'other', step: unordered(text) });
const alone = (step: Step): Unit => ({ kind: 'statement', step });
const tuning = (text: string): Unit => ({ kind: 'tuning', sql: text });

/** Returns the steps that show what a statement has written, and undo it. */
function undo({ target }: Statement): Step[] {
  if (target === undefined) return [];
  const texts = target === 'picked' ? ['DELETE FROM picked RETURNING rowid, p'] : target.restore();
  return texts.map(text => unordered(text));
}

export class PlanWorkload {
  readonly #dice: Dice;
  readonly #tables: readonly [Table, Table, Table];
  readonly #statements: Statements;
  /** A setting moves the client's statements from the shared caches to those of its dedicated connection. */
  readonly #hasSetting: boolean;

  /** `isStateless` omits the setting, which would keep every transaction on the leader. */
  constructor(seed: number, isStateless = false) {
    const dice = (this.#dice = new Dice(seed));
    this.#tables = [
      new Table(dice, 0, dice.pick([40, 100, 200])),
      new Table(dice, 1, dice.pick([10, 40])),
      new Table(dice, 2, 8),
    ];
    this.#statements = new Statements(dice, this.#tables);
    this.#hasSetting = !isStateless && seed % 3 === 0;
  }

  setup(): Unit[] {
    const texts = [
      ...this.#tables.flatMap(table => table.create()),
      'CREATE TABLE picked (p, q)',
      'CREATE TABLE event (k)',
    ];
    const setting = alone({ ...plain('PRAGMA recursive_triggers = ON'), isPlain: false });
    return [...texts.map(byOther), ...(this.#hasSetting ? [setting] : [])];
  }

  /** Apart from its tuning, no series affects the results of a later one. */
  *series(): Generator<Iterable<Unit>> {
    const dice = this.#dice;
    for (let round = 0; round < ROUNDS; round++) {
      yield this.#tables.flatMap(table => table.createIndexes()).map(tuning);
      if (dice.chance(0.8)) yield [this.#analysis()];
      for (let i = 0; i < SERIES_PER_ROUND; i++) {
        const statement = this.#statements.next();
        if (dice.chance(0.85)) yield this.#repeated(statement);
        else if (statement.target === undefined && dice.chance(0.6)) yield this.#inView(statement);
        else yield this.#inTrigger(statement);
      }
      if (round === 0) yield this.#evictions();
      yield [byOther('PRAGMA integrity_check'), ...this.#tables.flatMap(table => table.dropIndexes()).map(tuning)];
    }
  }

  /** Returns the queries for the final content. */
  contents(): Step[] {
    return [
      ...this.#tables.map(({ name }) => plain(`SELECT * FROM ${name} ORDER BY 1`)),
      plain('PRAGMA integrity_check'),
    ];
  }

  #analysis(): Unit {
    return tuning(this.#dice.pick(['ANALYZE', 'ANALYZE', 'ANALYZE t0']));
  }

  /** Returns the parameters of each execution. */
  #executions(parts: readonly Part[]): Value[][] {
    const dice = this.#dice;
    const parameters = parts.filter(isParameter);
    const variable = [...parameters.keys()].filter(i => parameters[i]!.values.length > 1);
    const values = parameters.map(({ first }) => first);
    if (variable.length === 0) return [values, values];
    const followsRows = parameters.some(({ byRow }) => byRow !== undefined) && dice.chance(0.5);
    const changes: { readonly position: number; readonly previous: Value }[] = [];
    return Array.from({ length: EXECUTIONS }, (_, execution) => {
      if (followsRows) {
        const row = dice.uint32();
        return parameters.map(({ first, byRow }) => (byRow === undefined ? first : byRow[row % byRow.length]!));
      }
      if (execution < 2 || dice.chance(0.15)) return [...values];
      if (changes.length > 0 && dice.chance(0.65)) {
        const { position, previous } = changes.pop()!;
        values[position] = previous;
      } else {
        const position = dice.pick(variable);
        changes.push({ position, previous: values[position]! });
        values[position] = dice.pick(parameters[position]!.values);
      }
      return [...values];
    });
  }

  /** Runs a statement's executions one by one or in transactions. The statistics can change in between. */
  *#repeated(statement: Statement): Generator<Unit> {
    const dice = this.#dice;
    const text = statement.parts.map(part => (isParameter(part) ? '?' : part)).join('');
    const executions = this.#executions(statement.parts);
    const stepOf = statement.isOrdered === true ? plain : unordered;
    const isInTransactions = dice.chance(0.4);
    const analysis = dice.chance(0.1) ? dice.below(EXECUTIONS / STEPS_PER_TRANSACTION) : undefined;
    for (let group = 0; executions.length > 0; group++) {
      if (group === analysis) yield this.#analysis();
      const steps = executions
        .splice(0, STEPS_PER_TRANSACTION)
        .flatMap(values => [stepOf(text, ...values), ...undo(statement)]);
      if (isInTransactions) yield this.#transaction(steps);
      else yield* steps.map(alone);
    }
  }

  /** SQLite moves the outer conditions into the view. */
  *#inView({ parts }: Statement): Generator<Unit> {
    const dice = this.#dice;
    yield byOther(`CREATE VIEW v AS ${withLiterals(parts)}`);
    yield alone(unordered('SELECT p, q FROM v'));
    const text = `SELECT p, q FROM v WHERE ${dice.pick(['p', 'q'])} ${dice.pick(['=', '<', '>=', 'IS NOT'])} ?`;
    for (const value of [0n, 1n, 'beta']) yield alone(unordered(text, value));
    yield byOther('DROP VIEW v');
  }

  *#inTrigger(statement: Statement): Generator<Unit> {
    const isQuery = statement.target === undefined;
    const body = (isQuery ? 'INSERT INTO picked ' : '') + withLiterals(statement.parts);
    yield byOther(`CREATE TRIGGER fired AFTER INSERT ON event BEGIN ${body}; END`);
    yield alone(plain('INSERT INTO event VALUES (?)', 0n));
    yield* (isQuery ? [unordered('DELETE FROM picked RETURNING p, q')] : undo(statement)).map(alone);
    yield byOther('DROP TRIGGER fired');
  }

  /** A trigger deletes large rows or keys through an index, and writes to the same table while that cursor is still open. */
  *#evictions(): Generator<Unit> {
    const dice = this.#dice;
    const keys = ['k1', 'k2', 'k3', 'k4', 'k5', 'k6'];
    const row = (key: string): string =>
      `('${key}', printf('%.*c', ${dice.pick(PAYLOAD_SIZES)}, 'x'), ${dice.pick([1, 2, 1_700_000_000])})`;
    const isClustered = dice.chance(0.7);
    yield byOther(
      `CREATE TABLE cache (k TEXT PRIMARY KEY, body TEXT, age INT)${isClustered ? hint('WITHOUT ROWID') : ''}`,
    );
    if (!isClustered) yield tuning('CREATE INDEX cache_body ON cache (k, body)');
    const list = `new.k, '${dice.pick(['a', 'a', 'k1', 'z'])}'`;
    const where = dice.pick([`k IN (${list}) AND age > 0`, `k IN (${list}) AND body > ''`, `k IN (${list})`]);
    const write = dice.pick([`REPLACE INTO cache VALUES ('y', 1, 1)`, `UPDATE cache SET age = age + 1 WHERE k = 'k6'`]);
    yield byOther(`CREATE TRIGGER evict AFTER INSERT ON event BEGIN DELETE FROM cache WHERE ${where}; ${write}; END`);
    yield alone(unordered(`INSERT INTO cache VALUES ${keys.map(row).join(', ')} RETURNING k`));
    for (const key of dice.several(EVICTIONS, EVICTIONS, () => dice.pick(keys))) {
      yield alone(plain('INSERT INTO event VALUES (?)', key));
      yield alone(unordered(`INSERT INTO cache VALUES ${row(key)} RETURNING k`));
    }
    yield alone(unordered('SELECT k, length(body) AS size, age FROM cache'));
    yield* ['PRAGMA integrity_check', 'DROP TRIGGER evict', 'DROP TABLE cache'].map(byOther);
  }

  #transaction(steps: readonly Step[]): TransactionUnit {
    const dice = this.#dice;
    return {
      kind: 'transaction',
      begin: 'BEGIN IMMEDIATE',
      steps,
      commits: dice.chance(0.9),
      rival: plain('UPDATE t0 SET a0 = 1 - a0 WHERE id0 = ?', BigInt(1 + dice.below(this.#tables[0].size))),
      readsIds: dice.chance(0.5),
      blocked: -1,
    };
  }
}
