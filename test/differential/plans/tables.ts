/** Random tables with skewed data, and their indexes. Column names end with the table's number, so they need no prefix. */

import type { Value } from '../workload.ts';
import type { Dice } from './dice.ts';
import { hint, joined, literalOf, sql, withLiterals, type Parameter, type Part } from './parts.ts';

const LARGE_INTEGER = 2n ** 40n;
const WORDS = ['alpha', 'Alpha', 'alpha ', 'Alps', 'beta', 'BETA', 'beta  ', 'Bet', 'a%', ''];
const PATTERNS = ['al%', 'be%', '%a', 'a_p%', 'beta', '%'];
/** Values that any comparison can get instead of its usual ones. */
const OTHER_TYPES: readonly Value[] = [null, 0, 1, '0', '1', 0.5];

const COLUMN_TYPES = {
  a: 'INT',
  b: 'INT',
  c: 'INT',
  d: 'INT',
  exact: 'TEXT',
  folded: 'TEXT COLLATE NOCASE',
  padded: 'TEXT COLLATE RTRIM',
};

export interface Column {
  readonly name: string;
  readonly type: string;
  /** One for each row. */
  readonly values: readonly Value[];
}

/** A column, or an expression of one. */
export interface Key {
  readonly column: Column;
  readonly parts: readonly Part[];
  /** `parts` with literals. */
  readonly text: string;
  readonly collation: string | undefined;
}

/** A statement that can use an index repeats its conditions, and constrains a prefix of its keys. */
export interface Index {
  readonly keys: readonly Key[];
  readonly conditions: readonly (readonly Part[])[];
}

export const isInteger = ({ type }: Column): boolean => type === 'INT';

export function keyOf(column: Column): Key {
  return { column, parts: [column.name], text: column.name, collation: /COLLATE (\w+)/.exec(column.type)?.[1] };
}

/** The plan decides which of several equal texts represents them, so results have one spelling for all. */
export function canonical({ collation }: Key, expression: string): string {
  return collation === undefined ? expression : `${collation === 'NOCASE' ? 'lower' : 'rtrim'}(${expression})`;
}

export class Table {
  readonly name: string;
  readonly id: string;
  readonly size: number;
  readonly columns: readonly Column[];
  readonly integers: readonly Column[];
  indexes: readonly Index[] = [];
  readonly #dice: Dice;

  constructor(dice: Dice, number: number, size: number) {
    this.#dice = dice;
    this.name = `t${number}`;
    this.id = `id${number}`;
    this.size = size;
    this.columns = Object.entries(COLUMN_TYPES).map(([name, type]) => ({
      name: `${name}${number}`,
      type,
      values: this.#values(type),
    }));
    this.integers = this.columns.filter(isInteger);
  }

  /** The planner treats a column by its number of rows per value, so that ranges from one to half the table. */
  #values(type: string): Value[] {
    const [dice, { size }] = [this.#dice, this];
    const range = dice.pick([2, 2, 3, 5, Math.ceil(size / 5), Math.ceil(size / 3), size]);
    const [nulls, isSkewed] = [dice.pick([0, 0.2, 0.3]), dice.chance(0.5)];
    return Array.from({ length: size }, () => {
      if (dice.chance(nulls)) return null;
      const n = dice.below(isSkewed ? 1 + dice.below(range) : range);
      if (type === 'INT') return n === 4 ? LARGE_INTEGER : BigInt(n);
      return WORDS[n % WORDS.length]! + (n < WORDS.length ? '' : Math.floor(n / WORDS.length));
    });
  }

  /** Returns the statements that create the table, and a copy from which it is restored. */
  create(): string[] {
    const { name, id, columns } = this;
    const definition = `(${id} INTEGER PRIMARY KEY, ${columns.map(column => `${column.name} ${column.type}`).join(', ')})`;
    const rows = Array.from(
      { length: this.size },
      (_, i) => `(${i + 1},${columns.map(c => literalOf(c.values[i]!)).join()})`,
    );
    return [
      `CREATE TABLE ${name} ${definition}${this.#dice.maybe(0.25, hint('WITHOUT ROWID'))}`,
      `CREATE TABLE ${name}_copy ${definition}`,
      `INSERT INTO ${name}_copy VALUES ${rows.join(', ')}`,
      this.restore()[1]!,
    ];
  }

  /** Returns the statements that undo all writes. They return the rows that were changed or deleted. */
  restore(): string[] {
    const { name, id } = this;
    const row = (table: string): string => this.integers.map(column => `quote(${table}.${column.name})`).join(' || ');
    return [
      `DELETE FROM ${name} WHERE ${row(name)} <> (SELECT ${row('o')} FROM ${name}_copy o WHERE o.${id} = ${name}.${id}) RETURNING *`,
      `INSERT INTO ${name} SELECT * FROM ${name}_copy WHERE ${id} NOT IN (SELECT ${id} FROM ${name}) RETURNING ${id}`,
    ];
  }

  /** Chooses new indexes, and returns the statements that create them. */
  createIndexes(): string[] {
    const dice = this.#dice;
    this.indexes = dice.several(1, 3, () => {
      const columns = dice.shuffled(dice.chance(0.5) ? this.integers : this.columns);
      const keys = columns.splice(0, dice.pick([1, 2, 3, 3, 3, 4])).map(column => this.#key(column));
      const filtered = dice.shuffled(this.columns).slice(0, dice.pick([0, 0, 0, 0, 0, 1, 2, 2, 3]));
      return { keys, conditions: filtered.map(column => this.#indexCondition(column)) };
    });
    return this.indexes.map(({ keys, conditions }, i) => {
      const where = conditions.length === 0 ? '' : ` WHERE ${withLiterals(joined(conditions, ' AND '))}`;
      const list = keys.map(({ text }) => text + dice.maybe(0.2, ' DESC')).join(', ');
      return `CREATE INDEX ${this.name}_${i} ON ${this.name} (${list})${where}`;
    });
  }

  dropIndexes(): string[] {
    return this.indexes.map((_, i) => `DROP INDEX ${this.name}_${i}`);
  }

  #key(column: Column): Key {
    const dice = this.#dice;
    if (dice.chance(0.85)) return keyOf(column);
    const { name } = column;
    const parts = isInteger(column)
      ? dice.pick([[`abs(${name})`], sql`(${name} + ${this.oneOf([0n, 1n])})`])
      : dice.pick([[`lower(${name})`], sql`substr(${name}, 1, ${this.oneOf([1n, 4n, 5n])})`]);
    return { column, parts, text: withLiterals(parts), collation: undefined };
  }

  #indexCondition(column: Column): Part[] {
    const dice = this.#dice;
    const { name } = column;
    // The parameter has no `byRow`, so it often keeps the value that the index has.
    const value = (): Parameter => this.comparand(column);
    if (dice.chance(0.6)) return sql`${name} = ${value()}`;
    return dice.oneOf(
      () => sql`${name} ${dice.pick(['IS', '<>', '>', '<='])} ${value()}`,
      () => sql`${name} IN (${value()}, ${value()})`,
      () => sql`(${name} = ${value()} OR ${name} IS NULL)`,
      () => (isInteger(column) ? [`${name} IS NOT NULL`] : this.match(name)),
    );
  }

  match(text: string): Part[] {
    return this.#dice.chance(0.6)
      ? sql`${text} LIKE ${this.oneOf(PATTERNS)}`
      : sql`${text} GLOB ${this.oneOf(['al*', 'B*', '*'])}`;
  }

  oneOf(values: readonly Value[], first: Value = this.#dice.pick(values)): Parameter {
    return { first, values };
  }

  /** Returns a parameter for the values of a column. It sometimes gets a value of another type. */
  comparand({ values }: Column): Parameter {
    const dice = this.#dice;
    const some = dice.several(6, 6, () => dice.pick(values));
    return this.oneOf([...some, dice.pick(OTHER_TYPES)], some.find(value => value !== null) ?? null);
  }
}
