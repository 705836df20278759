/**
 * Random statements whose results do not depend on the plan. Conditions and orders follow an index, because others test only scans.
 *
 * These forms are not generated, because SQLite gets them wrong until the check-in in parentheses:
 *
 * - a COLLATE clause in an indexed expression or an aggregate (206c53214f, ab454a6a58)
 * - an OR on a view that has a subquery column (f9884ece39)
 * - compound queries of mixed types (b5f2e17bb1), and a row value with IN (65cc447947, f2fd51a4b5)
 * - USING in a FULL JOIN (703546f2fc, 599178df52, 0d9bcf5746)
 * - a trigger that changes the rows of the UPDATE that fires it (deb2b9a47f)
 */

import type { Dice } from './dice.ts';
import { hint, joined, literalOf, sql, type Parameter, type Part } from './parts.ts';
import { canonical, isInteger, keyOf, type Column, type Key, type Table } from './tables.ts';

const LIMITS = [0n, 1n, 2n, 5n, 50n, -1n];
/** SQLite tracks the first 31 parameters one by one, and all later ones together. */
const TRACKED_PARAMETERS = 31;
const FRAME_BOUNDS = [
  'UNBOUNDED PRECEDING',
  '2 PRECEDING',
  '1 PRECEDING',
  'CURRENT ROW',
  '1 FOLLOWING',
  '2 FOLLOWING',
  'UNBOUNDED FOLLOWING',
];

export interface Statement {
  /** A query has the columns `p` and `q`. */
  readonly parts: readonly Part[];
  readonly isOrdered?: boolean;
  /** What the statement writes: a random table, or the table `picked`. */
  readonly target?: Table | 'picked';
}

/** A table with a condition that one of its indexes can serve. */
class Source {
  readonly table: Table;
  readonly where: readonly Part[];
  readonly #dice: Dice;
  /** The table of subqueries. */
  readonly #lookup: Table;
  /** The keys of the index after those that `where` constrains. */
  readonly #freeKeys: readonly Key[];
  readonly #row: number;

  /** `isWide`: the condition constrains no key, so that many rows match. */
  constructor(dice: Dice, table: Table, lookup: Table, isWide = false) {
    this.#dice = dice;
    this.table = table;
    this.#lookup = lookup;
    this.#row = dice.below(table.size);
    const { keys, conditions } = dice.pick(table.indexes);
    const used = isWide ? 0 : dice.chance(0.6) ? keys.length - 1 : dice.below(keys.length + 1);
    this.#freeKeys = keys.slice(used);
    const terms = [
      ...conditions,
      ...keys.slice(0, used).map((key, i) => {
        if (dice.chance(0.2)) return this.condition(key);
        return dice.chance(i === 0 ? 0.25 : 0.7) ? this.#inList(key) : sql`${key.parts} = ${this.#value(key)}`;
      }),
    ];
    if (dice.chance(0.2)) terms.push(this.condition(this.next()));
    if (dice.chance(0.05)) {
      const padding = dice.several(TRACKED_PARAMETERS - 2, TRACKED_PARAMETERS, () => [table.oneOf([0n])]);
      terms.unshift(sql`${table.id} NOT IN (${joined(padding, ', ')})`);
    }
    this.where = terms.length === 0 ? ['true'] : joined(dice.chance(0.7) ? terms : dice.shuffled(terms), ' AND ');
  }

  get from(): Part[] {
    return sql`FROM ${this.table.name} WHERE ${this.where}`;
  }

  /** Usually returns a key by which the index orders the matching rows. */
  next(position = 0): Key {
    return (this.#dice.chance(0.85) ? this.#freeKeys[position] : undefined) ?? this.any();
  }

  any(): Key {
    return keyOf(this.#dice.pick(this.table.columns));
  }

  integer(): string {
    return this.#dice.pick(this.table.integers).name;
  }

  #value({ column }: Key): Part {
    const parameter: Parameter = {
      ...this.table.comparand(column),
      first: column.values[this.#row]!,
      byRow: column.values,
    };
    return this.#dice.chance(0.9) ? parameter : literalOf(parameter.first);
  }

  #inList(key: Key): Part[] {
    const others = this.#dice.several(1, 3, () => [this.table.comparand(key.column)]);
    return sql`${key.parts} IN (${joined([[this.#value(key)], ...others], ', ')})`;
  }

  comparison(key: Key): Part[] {
    return sql`${key.parts} ${this.#dice.pick(['=', '=', 'IS', 'IS NOT', '<>', '<', '<=', '>', '>='])} ${this.#value(key)}`;
  }

  condition(key: Key): Part[] {
    const dice = this.#dice;
    const lookup = this.#lookup;
    const not = dice.maybe(0.3, 'NOT ');
    const [other, looked] = [this.any(), similar(dice, lookup, key.column).name];
    return dice.oneOf(
      () => this.comparison(key),
      () => this.#inList(key),
      () => sql`${key.parts} ${not}BETWEEN ${this.#value(key)} AND ${this.table.comparand(key.column)}`,
      () => sql`(${this.comparison(key)} OR ${this.comparison(other)})`,
      () => sql`(${key.parts}, ${other.text}) ${dice.pick(['<', '>='])} (${this.#value(key)}, ${this.#value(other)})`,
      () => sql`${key.parts} ${not}IN (SELECT ${looked} FROM ${lookup.name})`,
      () => sql`${not}EXISTS (SELECT 1 FROM ${lookup.name} WHERE ${looked} = ${key.parts})`,
      () => (isInteger(key.column) ? [`${key.text} IS ${not}NULL`] : this.table.match(key.text)),
    );
  }
}

/** Returns a column that holds the same type of value. Its collation can differ. */
function similar(dice: Dice, table: Table, column: Column): Column {
  return dice.pick(table.columns.filter(other => isInteger(other) === isInteger(column)));
}

export class Statements {
  readonly #dice: Dice;
  readonly #tables: readonly [large: Table, medium: Table, small: Table];

  constructor(dice: Dice, tables: readonly [Table, Table, Table]) {
    this.#dice = dice;
    this.#tables = tables;
  }

  next(): Statement {
    const [large, medium, small] = this.#tables;
    const table = this.#dice.chance(0.7) ? large : medium;
    const [x, wide] = [new Source(this.#dice, table, small), new Source(this.#dice, table, small, true)];
    return this.#dice.oneOf(
      () => this.#aggregate(x),
      () => this.#aggregate(x),
      () => this.#aggregate(x),
      () => this.#aggregate(wide),
      () => this.#group(x),
      () => this.#distinct(x),
      () => this.#order(x),
      () => this.#order(x),
      () => this.#page(x),
      () => this.#window(x),
      () => this.#window(new Source(this.#dice, medium, small, true)),
      () => this.#commonTable(x),
      () => this.#join(x),
      () => this.#write(x),
    );
  }

  #direction(): string {
    return this.#dice.maybe(0.5, ' DESC') + this.#dice.pick(['', ' NULLS FIRST', ' NULLS LAST']);
  }

  #limit({ table }: Source): Part[] {
    const offset = this.#dice.chance(0.3) ? sql` OFFSET ${table.oneOf([0n, 1n, 3n])}` : [];
    return sql` LIMIT ${table.oneOf(LIMITS, 5n)}${offset}`;
  }

  /** `window` makes it a window function, which cannot be DISTINCT. */
  #call(x: Source, key: Key, window = ''): Part[] {
    const dice = this.#dice;
    const name = dice.pick(['min', 'min', 'max', 'count', isInteger(key.column) ? 'sum' : 'count']);
    const distinct = window === '' ? dice.maybe(name === 'min' ? 0.1 : 0.5, 'DISTINCT ') : '';
    const isFiltered = dice.chance(distinct === '' && window === '' ? 0.1 : 0.5);
    const filter = isFiltered ? sql` FILTER (WHERE ${x.comparison(dice.chance(0.5) ? x.next(1) : x.any())})` : [];
    const [before, after] = (name === 'count' ? '@' : canonical(key, '@')).split('@') as [string, string];
    return sql`${before}${name}(${distinct}${key.text})${filter}${window}${after}`;
  }

  #aggregate(x: Source): Statement {
    const second = this.#dice.chance(0.25) ? this.#call(x, x.next()) : '0';
    return { parts: sql`SELECT ${this.#call(x, x.next())} AS p, ${second} AS q ${x.from}` };
  }

  #group(x: Source): Statement {
    const key = x.next();
    const having = this.#dice.maybe(0.25, ' HAVING count(*) > 1');
    const columns = sql`${canonical(key, key.text)} AS p, ${this.#call(x, x.next(1))} AS q`;
    return { parts: sql`SELECT ${columns} ${x.from} GROUP BY ${key.text}${having}` };
  }

  #distinct(x: Source): Statement {
    const p = x.next();
    const q = this.#dice.chance(0.5) ? x.next(1) : p;
    const query = sql`SELECT DISTINCT ${p.text} AS p, ${q.text} AS q ${x.from}`;
    if ((p.collation ?? q.collation) === undefined) return { parts: query };
    return { parts: sql`SELECT ${canonical(p, 'p')} AS p, ${canonical(q, 'q')} AS q FROM (${query})` };
  }

  /** Selects only the sort keys, so that the order of ties is invisible. */
  #order(x: Source): Statement {
    const dice = this.#dice;
    const keys = dice.several(1, 2, i => x.next(i));
    const [p, q = '0'] = keys.map(key => canonical(key, key.text));
    const order = keys.map(({ text }) => text + this.#direction()).join(', ');
    const limit = dice.chance(0.5) ? this.#limit(x) : [];
    const parts = sql`SELECT ${dice.maybe(0.2, 'DISTINCT ')}${p!} AS p, ${q} AS q ${x.from} ORDER BY ${order}${limit}`;
    return { parts, isOrdered: true };
  }

  /** Returns a query for the first few ids in a total order. */
  #ids(x: Source): Part[] {
    const { id } = x.table;
    return sql`SELECT ${id} ${x.from} ORDER BY ${x.next().parts}${this.#direction()}, ${id}${this.#limit(x)}`;
  }

  #page(x: Source): Statement {
    const { id, name } = x.table;
    const small = this.#tables[2];
    const parts = this.#dice.oneOf(
      () => sql`SELECT ${id} AS p, ${x.any().text} AS q ${x.from} ORDER BY ${x.next().parts}, ${id}${this.#limit(x)}`,
      () => sql`SELECT ${id} AS p, ${x.any().text} AS q FROM ${name} WHERE ${id} IN (${this.#ids(x)}) ORDER BY 1`,
      () =>
        sql`SELECT ${id} AS p, 0 AS q FROM (${this.#ids(x)}) UNION SELECT ${small.id}, 0 FROM ${small.name} ORDER BY 1`,
    );
    return { parts, isOrdered: true };
  }

  #window(x: Source): Statement {
    const dice = this.#dice;
    const unit = dice.pick(['ROWS', 'ROWS', 'RANGE', 'GROUPS']);
    const start = dice.below(FRAME_BOUNDS.length - 1);
    const end = dice.pick(FRAME_BOUNDS.slice(Math.max(start, 1)));
    const exclusion = dice.maybe(0.2, ` EXCLUDE ${dice.pick(['CURRENT ROW', 'GROUP', 'TIES'])}`);
    const partition = dice.maybe(0.5, `PARTITION BY ${x.next().text} `);
    const order =
      x.next(partition === '' ? 0 : 1).text + this.#direction() + (unit === 'ROWS' ? `, ${x.table.id}` : '');
    const window = ` OVER (${partition}ORDER BY ${order} ${unit} BETWEEN ${FRAME_BOUNDS[start]} AND ${end}${exclusion})`;
    const call = dice.chance(0.85) ? this.#call(x, x.any(), window) : dice.pick(['rank()', 'dense_rank()']) + window;
    return { parts: sql`SELECT ${x.table.id} AS p, ${call} AS q ${x.from}` };
  }

  /** The table is often used twice, so that SQLite materializes it. */
  #commonTable(x: Source): Statement {
    const dice = this.#dice;
    const small = this.#tables[2];
    const key = x.next();
    const p = isInteger(key.column) ? key.text : x.integer();
    const operator = dice.pick(['UNION', 'UNION ALL', 'EXCEPT', 'INTERSECT']);
    const body = dice.oneOf(
      () => sql`SELECT DISTINCT ${p} AS p, ${x.integer()} AS q ${x.from}`,
      () => sql`SELECT ${p} AS p, count(*) AS q ${x.from} GROUP BY 1`,
      () => sql`SELECT ${p} AS p, ${x.integer()} AS q ${x.from} ${operator} SELECT a2, b2 FROM ${small.name}`,
    );
    const column = (): string => dice.pick(['p', 'q']);
    // The reference has the fault of 45f289ca5b, which needs this clause.
    const order = dice.maybe(0.7, hint(`ORDER BY ${column()}${this.#direction()}`));
    const bound = dice.chance(0.75) ? `(SELECT ${dice.pick(['min', 'max'])}(${column()}) FROM r)` : '1';
    const where = `${column()} ${dice.pick(['=', '<', '>='])} ${bound}`;
    const outer = dice.shuffled(['p', 'q']).map(name => name + this.#direction());
    const parts = sql`WITH r AS (${body}${order}) SELECT p, q FROM r WHERE ${where} ORDER BY ${outer.join(', ')}`;
    return { parts, isOrdered: true };
  }

  #join(x: Source): Statement {
    const dice = this.#dice;
    const [large, medium, small] = this.#tables;
    const y = new Source(dice, x.table === large ? medium : large, small);
    const join = (): string => dice.pick(['', '', '', 'LEFT ', 'LEFT ', 'RIGHT ', 'FULL ']);
    const equality = (key: Key, { table }: Source): string => `${key.text} = ${similar(dice, table, key.column).name}`;
    const third = dice.maybe(
      0.4,
      ` ${join()}JOIN ${small.name} ON ${equality(keyOf(dice.pick(small.columns)), dice.pick([x, y]))}`,
    );
    const on = dice.chance(0.7) ? sql`${equality(y.next(), x)} AND ${y.where}` : equality(y.next(), x);
    const from = sql`FROM ${x.table.name} ${join()}JOIN ${y.table.name} ON ${on}${third} WHERE ${x.where}`;
    const [left, right] = [x.table.id, y.table.id];
    if (dice.chance(0.3)) return { parts: sql`SELECT ${left} AS p, count(${right}) AS q ${from} GROUP BY 1` };
    return { parts: sql`SELECT count(*) AS p, sum(1000 * ifnull(${left}, 0) + ifnull(${right}, 0)) AS q ${from}` };
  }

  #write(x: Source): Statement {
    const dice = this.#dice;
    const { table } = x;
    const { id, name } = table;
    if (dice.chance(0.1)) return { parts: sql`INSERT INTO picked (p) ${this.#ids(x)}`, target: 'picked' };
    const where = dice.chance(0.75) ? x.where : sql`${id} ${dice.pick(['IN', 'NOT IN', '='])} (${this.#ids(x)})`;
    // A real factor tests the conversion to INTEGER, also of a negative zero.
    const value = `${x.integer()} ${dice.pick(['+ 1', '- 1', '* -1.0', '* 1.0'])}`;
    const verb = dice.chance(0.6) ? `UPDATE ${name} SET ${x.integer()} = ${value}` : `DELETE FROM ${name}`;
    return { parts: sql`${verb} WHERE ${where}`, target: table };
  }
}
