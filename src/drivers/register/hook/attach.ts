/** Keeps the SQL of a local database from writing to a replicated path, through ATTACH or VACUUM INTO. */

import { splitStatements, wordsOf, type Word } from '../../../base/sql/words.ts';
import { parseLocation } from '../../sync/location.ts';
import { implementationOf, type Class } from './either.ts';
import { intercept } from './file-guard.ts';
import type { Keeper } from './keeper.ts';

type Method = (this: object, ...values: unknown[]) => unknown;
/** Checks a file name in SQL. Returns the name to use in its place, or throws EROFS. */
type Check = (name: string) => string;

/** The methods of all drivers that take SQL, and those of their statements that take parameters. */
const WITH_SQL = ['exec', 'prepare', 'run', 'get', 'all', 'each'];
const WITH_PARAMETERS = ['bind', 'run', 'get', 'all', 'each', 'iterate'];

function checkFor(keeper: Keeper, verb: string): Check {
  return name =>
    keeper.inside(() => {
      const { file } = parseLocation(name);
      const one = file === undefined || !keeper.files.mayMatch(file) ? undefined : keeper.files.find(file);
      if (one === undefined) return name;
      if (verb === 'attach') return keeper.readOnlyCopyOf(one) ?? name;
      intercept(keeper, 'VACUUM INTO', 'change', one.file, []);
      return name;
    });
}

/** Returns the token that names the file of an ATTACH or VACUUM INTO statement. */
function fileWordOf(words: readonly Word[]): Word | undefined {
  const verb = words[0]?.keyword;
  if (verb === 'attach') return words[words[1]?.keyword === 'database' ? 2 : 1];
  return verb === 'vacuum' ? words.find((_word, i) => words[i - 1]?.keyword === 'into') : undefined;
}

interface Checked {
  /** The SQL, with replicated file names replaced by the names of their read-only copies. */
  sql: string;
  /** The check for the parameters, if one of them is a file name. */
  check?: Check;
  /** Callbacks that check the literal file names again before each execution, which refreshes their read-only copies. */
  readonly again: (() => unknown)[];
}

function checked(keeper: Keeper, sql: string): Checked {
  const result: Checked = { sql, again: [] };
  for (const { text, start } of [...splitStatements(sql)].toReversed()) {
    const words = /\b(?:attach|vacuum)\b/i.test(text) ? wordsOf(text) : [];
    const word = fileWordOf(words);
    if (word === undefined) continue;
    const check = checkFor(keeper, words[0]!.keyword);
    const [, quote, quoted] = /^(['"])(.*)\1$/s.exec(word.text) ?? [];
    const name = quoted?.replaceAll(quote! + quote!, quote!);
    const other = name === undefined ? undefined : check(name);
    if (other === undefined) result.check = check;
    if (other === undefined || other === name) continue;
    result.again.push(() => check(name!));
    result.sql = `${result.sql.slice(0, start + word.start)}'${other.replaceAll("'", "''")}'${result.sql.slice(start + word.end)}`;
  }
  return result;
}

function mapped(value: unknown, check: Check): unknown {
  if (typeof value === 'string') return check(value);
  if (Array.isArray(value)) return value.map(one => mapped(one, check));
  if (value?.constructor !== Object) return value;
  return Object.fromEntries(Object.entries(value).map(([name, one]) => [name, mapped(one, check)]));
}

function wrap(target: object, names: readonly string[], wrapper: (original: Method) => Method): void {
  for (const name of names) {
    const original: unknown = Reflect.get(target, name);
    if (typeof original !== 'function') continue;
    Object.defineProperty(target, name, { value: wrapper(original as Method), writable: true, configurable: true });
  }
}

/** Checks the file names in SQL that goes to the native driver. `Database` is the class that `combineClasses` returned. */
export function guardSql(keeper: Keeper, Database: Class, Real: Class): void {
  wrap(Database.prototype, WITH_SQL, original => {
    return function (...values) {
      const [given, ...rest] = values;
      if (implementationOf(this) !== Real || typeof given !== 'string' || !/\b(?:attach|vacuum)\b/i.test(given))
        return original.apply(this, values);
      const { sql, check = name => name, again } = checked(keeper, given);
      const withCheck = (method: Method): Method =>
        function (...parameters) {
          for (const checkAgain of again) checkAgain();
          return method.apply(this, mapped(parameters, check) as unknown[]);
        };
      const result = original.call(this, sql, ...(mapped(rest, check) as unknown[]));
      if (result !== this && typeof result === 'object' && result !== null) wrap(result, WITH_PARAMETERS, withCheck);
      return result;
    };
  });
}
