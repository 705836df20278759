/** Keeps the SQL of a local database from writing to a replicated path, through ATTACH or VACUUM INTO. */

import { splitStatements, wordsOf, type Word } from '../../lib/sql/words.ts';
import { locationOf } from '../../sync/location.ts';
import { implementationOf, type Class } from './either.ts';
import { intercept } from './file-guard.ts';
import type { Keeper } from './keeper.ts';

type Method = (this: object, ...values: unknown[]) => unknown;
/** Returns the name to use instead, or throws EROFS. */
type Check = (name: string) => string;

/** The methods of all drivers that take SQL, and those of their statements that take parameters. */
const WITH_SQL = ['exec', 'prepare', 'run', 'get', 'all', 'each'];
const WITH_PARAMETERS = ['bind', 'run', 'get', 'all', 'each', 'iterate'];

function checkFor(keeper: Keeper, verb: string): Check {
  return name =>
    keeper.inside(() => {
      const { file } = locationOf(name);
      const one = file === undefined || !keeper.files.mayMatch(file) ? undefined : keeper.files.find(file);
      if (one === undefined) return name;
      if (verb === 'attach') return keeper.readOnlyCopyOf(one) ?? name;
      intercept(keeper, 'VACUUM INTO', 'change', one.file, []);
      return name;
    });
}

/** Returns the word that names a statement's file. */
function fileWordOf(words: readonly Word[]): Word | undefined {
  const verb = words[0]?.keyword;
  if (verb === 'attach') return words[words[1]?.keyword === 'database' ? 2 : 1];
  return verb === 'vacuum' ? words.find((_word, i) => words[i - 1]?.keyword === 'into') : undefined;
}

/** Returns the SQL with its literal file names checked, and the check for its parameters if one of them is a file name. */
function checked(keeper: Keeper, sql: string): { readonly sql: string; readonly check: Check | undefined } {
  let [result, check]: [string, Check | undefined] = [sql, undefined];
  for (const { text, start } of [...splitStatements(sql)].toReversed()) {
    const words = /\b(?:attach|vacuum)\b/i.test(text) ? wordsOf(text) : [];
    const word = fileWordOf(words);
    if (word === undefined) continue;
    const own = checkFor(keeper, words[0]!.keyword);
    const [, quote, quoted] = /^(['"])(.*)\1$/s.exec(text.slice(word.start, word.end)) ?? [];
    const name = quoted?.replaceAll(quote! + quote!, quote!);
    const other = name === undefined ? undefined : own(name);
    if (other === undefined) check = own;
    else if (other !== name)
      result = `${result.slice(0, start + word.start)}'${other.replaceAll("'", "''")}'${result.slice(start + word.end)}`;
  }
  return { sql: result, check };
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

/** `Database` is the result of `either`. */
export function guardSql(keeper: Keeper, Database: Class, Real: Class): void {
  wrap(Database.prototype, WITH_SQL, original => {
    return function (...values) {
      const [given, ...rest] = values;
      if (implementationOf(this) !== Real || typeof given !== 'string' || !/\b(?:attach|vacuum)\b/i.test(given))
        return original.apply(this, values);
      const { sql, check } = checked(keeper, given);
      if (check === undefined) return original.call(this, sql, ...rest);
      const withCheck = (method: Method): Method =>
        function (...parameters) {
          return method.apply(this, mapped(parameters, check) as unknown[]);
        };
      const result = original.call(this, sql, ...(mapped(rest, check) as unknown[]));
      if (result !== this && typeof result === 'object' && result !== null) wrap(result, WITH_PARAMETERS, withCheck);
      return result;
    };
  });
}
