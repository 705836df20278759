/** PostgreSQL's `$1` and `$2`. To SQLite they are names, which it indexes in the order of their first appearance. */

import { DqliteError } from '../../base/lib/errors.ts';
import { scanSql, type StatementInfo } from '../../base/sql/statements.ts';
import { wordsOf } from '../../base/sql/words.ts';
import type { Parameter } from '../types.ts';
import { MAX_PARAMETERS } from '../values/parameters.ts';
import { castHint } from './postgresql-hints.ts';

/** SQLite reads a cast, as in `$1::integer`, as a part of the name. */
const DOLLAR_NUMBER = /^\$(\d+)(?:$|::)/;

export class NumberedParameters {
  readonly #sql: string;
  /** The distinct `$n` of the statement, in order of appearance. */
  readonly #numbers: readonly number[];
  /** Whether every parameter is a plain `$n`. */
  readonly #isUniform: boolean;

  /** Returns undefined if each `$n` of the statement has the index n, so that no value needs to move. */
  static of(sql: string, { parameterNames }: StatementInfo): NumberedParameters | undefined {
    if (![...parameterNames].some(name => DOLLAR_NUMBER.test(name))) return undefined;
    const variables = wordsOf(sql).flatMap(({ kind, text }) => (kind === 'variable' ? text : []));
    const indexes = [...indexesOfNames(variables)].filter(([name]) => DOLLAR_NUMBER.test(name));
    if (indexes.every(([name, index]) => numberOf(name) === index)) return undefined;
    const isUniform = variables.every(name => /^\$0*[1-9]\d*$/.test(name));
    return new NumberedParameters(
      sql,
      indexes.map(([name]) => numberOf(name)),
      isUniform,
    );
  }

  /** Like `of`, for SQL that has not been scanned. Returns undefined unless it is one statement. */
  static ofSql(sql: string): NumberedParameters | undefined {
    const statements = /\$\d/.test(sql) ? scanSql(sql).statements : [];
    return statements.length === 1 ? NumberedParameters.of(sql, statements[0]!) : undefined;
  }

  private constructor(sql: string, numbers: readonly number[], isUniform: boolean) {
    this.#sql = sql;
    this.#numbers = numbers;
    this.#isUniform = isUniform;
  }

  /** Returns the values in SQLite's order. Throws DqliteError USAGE. */
  order(values: readonly Parameter[]): Parameter[] {
    const sql = this.#sql;
    if (!this.#isUniform) {
      throw new DqliteError(
        'USAGE',
        '$n parameters that are out of order cannot be mixed with other forms of parameters',
        {
          hint: castHint(sql) ?? 'write every parameter as $1, $2 and so on',
          sql,
        },
      );
    }
    const highest = this.#numbers.reduce((a, b) => Math.max(a, b));
    if (values.length !== highest)
      throw new DqliteError('USAGE', `the last parameter is $${highest}, but ${values.length} values were given`, {
        sql,
      });
    return this.#numbers.map(number => values[number - 1]!);
  }

  /** The inverse of `order`, with null for an unused number. Returns undefined if `order` accepts no array. */
  byNumber(values: readonly Parameter[]): Parameter[] | undefined {
    const length = this.#numbers.reduce((a, b) => Math.max(a, b));
    if (!this.#isUniform || length > MAX_PARAMETERS) return undefined;
    const numbered = Array.from<unknown, Parameter>({ length }, () => null);
    for (const [i, number] of this.#numbers.entries()) numbered[number - 1] = values[i]!;
    return numbered;
  }
}

const numberOf = (name: string): number => Number(DOLLAR_NUMBER.exec(name)![1]);

/** Returns the 1-based index that SQLite assigns to each named parameter. */
function indexesOfNames(variables: readonly string[]): Map<string, number> {
  const indexes = new Map<string, number>();
  let count = 0;
  for (const variable of variables) {
    if (variable === '?') count++;
    else if (variable.startsWith('?')) count = Math.max(count, Number(variable.slice(1)));
    else if (!indexes.has(variable)) indexes.set(variable, ++count);
  }
  return indexes;
}
