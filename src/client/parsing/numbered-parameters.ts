/** PostgreSQL's `$1` and `$2`. To SQLite they are names, which it indexes in the order of their first appearance. */

import { DqliteError } from '../../base/lib/errors.ts';
import type { StatementInfo } from '../../base/sql/statements.ts';
import { wordsOf } from '../../base/sql/words.ts';
import type { Parameter } from '../types.ts';
import { castHint } from './postgresql-hints.ts';

/** SQLite reads a cast, as in `$1::integer`, as a part of the name. */
const DOLLAR_NUMBER = /^\$(\d+)(?:$|::)/;

let hasWarned = false;

export class NumberedParameters {
  readonly #sql: string;
  /** The distinct `$n` of the statement, in order of appearance. */
  readonly #numbers: readonly number[];
  /** Whether every parameter is a plain `$n`. */
  readonly #isUniform: boolean;
  /** The first `$n` whose index is not n. */
  readonly #misplaced: readonly [name: string, index: number] | undefined;

  /** Returns undefined if the statement has no `$n`. */
  static of(sql: string, { parameterNames }: StatementInfo): NumberedParameters | undefined {
    for (const name of parameterNames) if (DOLLAR_NUMBER.test(name)) return new NumberedParameters(sql);
    return undefined;
  }

  private constructor(sql: string) {
    const variables = wordsOf(sql).flatMap(({ kind, text }) => (kind === 'variable' ? text : []));
    const indexes = [...indexesOfNames(variables)].filter(([name]) => DOLLAR_NUMBER.test(name));
    this.#sql = sql;
    this.#numbers = indexes.map(([name]) => numberOf(name));
    this.#isUniform = variables.every(name => /^\$0*[1-9]\d*$/.test(name));
    this.#misplaced = indexes.find(([name, index]) => numberOf(name) !== index);
  }

  /** Returns the values in SQLite's order. Throws DqliteError USAGE. */
  order(values: readonly Parameter[]): Parameter[] {
    const sql = this.#sql;
    if (!this.#isUniform) {
      throw new DqliteError(
        'USAGE',
        'with numberedParameters, a statement with $n cannot have other forms of parameters',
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

  /** Warns once per process. The warning omits the SQL, which can contain private data. */
  warnIfMisplaced(): void {
    if (hasWarned || this.#misplaced === undefined) return;
    hasWarned = true;
    const [name, index] = this.#misplaced;
    process.emitWarning(
      `${name} gets value ${index} of the array, because $n parameters are bound in order of appearance. ` +
        'To bind them by number, connect with numberedParameters: true, or write ?1 and ?2',
      'DqliteParameterWarning',
    );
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
