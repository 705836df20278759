/** Keeps the SQL of a local database from writing to a replicated path through ATTACH or VACUUM INTO, or from attaching an unlisted one. */

import { splitStatements, wordsOf, type Word } from '../../base/sql/words.ts';
import { parseLocation } from '../../drivers/sync/location.ts';
import { implementationOf, type Class } from './combine-classes.ts';
import { interceptPath } from './file-guard.ts';
import type { DatabaseFileManager } from './file-manager.ts';

type Method = (this: object, ...values: unknown[]) => unknown;
/** Checks a file name in SQL. Returns the name to use in its place, or throws EROFS. */
type FileNameCheck = (name: string) => string;

/** The methods of all drivers that take SQL, and those of their statements that take parameters. */
const SQL_METHODS = ['exec', 'prepare', 'run', 'get', 'all', 'each'];
const PARAMETER_METHODS = ['bind', 'run', 'get', 'all', 'each', 'iterate'];

/** `isFileName` is false if the check also gets other strings, such as the schema name in `ATTACH ? AS ?`. */
function nameCheckFor(manager: DatabaseFileManager, verb: string, isFileName: boolean): FileNameCheck {
  return name =>
    manager.unguarded(() => {
      const { file, isReadOnly } = parseLocation(name);
      if (verb === 'attach' && isFileName && file !== undefined && isReadOnly !== true) manager.checkMayWrite(file);
      const dbFile = file === undefined || !manager.files.mayMatch(file) ? undefined : manager.files.find(file);
      if (dbFile === undefined) return name;
      if (verb === 'attach') return manager.readOnlyCopyOf(dbFile) ?? name;
      interceptPath(manager, 'VACUUM INTO', 'change', dbFile.file, []);
      return name;
    });
}

/** Returns the token that names the file of an ATTACH or VACUUM INTO statement. */
function fileNameTokenOf(words: readonly Word[]): Word | undefined {
  const verb = words[0]?.keyword;
  if (verb === 'attach') return words[words[1]?.keyword === 'database' ? 2 : 1];
  return verb === 'vacuum' ? words.find((_word, i) => words[i - 1]?.keyword === 'into') : undefined;
}

interface CheckedSql {
  /** The SQL, with replicated file names replaced by the names of their read-only copies. */
  sql: string;
  /** The check for the parameters, if one of them is a file name. */
  check?: FileNameCheck;
  /** Callbacks to run before each execution. They refresh the read-only copies of the files that the SQL names. */
  readonly rechecks: (() => unknown)[];
}

function checkSql(manager: DatabaseFileManager, sql: string): CheckedSql {
  const result: CheckedSql = { sql, rechecks: [] };
  for (const { text, start } of [...splitStatements(sql)].toReversed()) {
    const words = /\b(?:attach|vacuum)\b/i.test(text) ? wordsOf(text) : [];
    const word = fileNameTokenOf(words);
    if (word === undefined) continue;
    const isWholeName = words[words.indexOf(word) + 1]?.keyword === 'as';
    const isOnlyParameter = (): boolean => wordsOf(sql).filter(({ kind }) => kind === 'variable').length === 1;
    const isFileName = isWholeName && (word.kind === 'variable' ? isOnlyParameter() : /^['"]/.test(word.text));
    const check = nameCheckFor(manager, words[0]!.keyword, isFileName);
    const [, quote, quoted] = /^(['"])(.*)\1$/s.exec(word.text) ?? [];
    const name = quoted?.replaceAll(quote! + quote!, quote!);
    const other = name === undefined ? undefined : check(name);
    if (other === undefined) result.check = check;
    if (other === undefined || other === name) continue;
    result.rechecks.push(() => check(name!));
    result.sql = `${result.sql.slice(0, start + word.start)}'${other.replaceAll("'", "''")}'${result.sql.slice(start + word.end)}`;
  }
  return result;
}

/** Returns the property names under which a driver may look up the named parameters of the SQL. */
const parameterKeysOf = (sql: string): string[] =>
  wordsOf(sql).flatMap(({ kind, text }) => (kind === 'variable' ? [text, text.slice(1)] : []));

/** Checks the strings in parameters. `keys` finds getters and inherited properties, which some drivers bind. */
function mapStrings(value: unknown, check: FileNameCheck, keys: readonly string[]): unknown {
  if (typeof value === 'string') return check(value);
  if (Array.isArray(value)) return value.map(item => mapStrings(item, check, keys));
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return value;
  const named = value as Readonly<Record<string, unknown>>;
  const names = [...Object.keys(named), ...keys.filter(key => named[key] !== undefined)];
  const given = names.map(name => named[name]);
  const checked = given.map(item => (typeof item === 'string' ? check(item) : item));
  if (checked.every((item, i) => Object.is(item, given[i]))) return value;
  return Object.fromEntries(names.map((name, i) => [name, checked[i]]));
}

function wrapMethods(target: object, names: readonly string[], wrapper: (original: Method) => Method): void {
  for (const name of names) {
    const original: unknown = Reflect.get(target, name);
    if (typeof original !== 'function') continue;
    Object.defineProperty(target, name, { value: wrapper(original as Method), writable: true, configurable: true });
  }
}

/** Checks the file names in SQL that goes to the native driver. `Database` is the class that `combineClasses` returned. */
export function guardSql(manager: DatabaseFileManager, Database: Class, Real: Class): void {
  wrapMethods(Database.prototype, SQL_METHODS, original => {
    return function (...values) {
      const [given, ...rest] = values;
      if (implementationOf(this) !== Real || typeof given !== 'string' || !/\b(?:attach|vacuum)\b/i.test(given))
        return original.apply(this, values);
      const { sql, check, rechecks: again } = checkSql(manager, given);
      const checked = (parameters: unknown[]): unknown[] =>
        check === undefined ? parameters : (mapStrings(parameters, check, parameterKeysOf(sql)) as unknown[]);
      const withCheck = (method: Method): Method =>
        function (...parameters) {
          for (const checkAgain of again) checkAgain();
          return method.apply(this, checked(parameters));
        };
      const result = original.call(this, sql, ...checked(rest));
      if (result !== this && typeof result === 'object' && result !== null)
        wrapMethods(result, PARAMETER_METHODS, withCheck);
      return result;
    };
  });
}
