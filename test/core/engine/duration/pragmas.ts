/** Generates pragmas. The test classifies them itself, so that a wrong classification in the engine causes a difference. */

import type { SeededRandom } from '../../../../src/base/lib/random.ts';
import { control, read, write, type Statement } from './program.ts';

const words = (text: string): string[] => text.split(/\s+/);

export const PORTABLE_SETTINGS: readonly string[] = words(`foreign_keys defer_foreign_keys ignore_check_constraints
  legacy_alter_table recursive_triggers cache_size auto_vacuum automatic_index cell_size_check query_only
  reverse_unordered_selects trusted_schema`);

export const STORED_SETTINGS: readonly string[] = words(
  'application_id auto_vacuum encoding schema_version user_version',
);

/** Settings that are ignored or affect no result. */
const TUNING = words(`cache_spill temp_store mmap_size hard_heap_limit soft_heap_limit threads fullfsync
  checkpoint_fullfsync journal_size_limit`);

/** Portable settings whose pragma tables need the client's dedicated connection. */
const THREAD_LOCAL = words('cache_size cache_spill journal_size_limit');

/** Pragmas that only report, even with an argument. */
const REPORTS = words(`collation_list compile_options database_list foreign_key_check foreign_key_list freelist_count
  function_list index_info index_list index_xinfo integrity_check module_list page_count pragma_list quick_check
  table_info table_list table_xinfo`);

const ARGUMENTS: readonly (readonly [names: RegExp, values: readonly string[]])[] = [
  [/^index_x?info$/, ['by_queue']],
  [/^(table_|foreign_key_|index_list|integrity_check|quick_check)/, ['item', 'child', 'job']],
  [/^auto_vacuum$/, ['NONE', 'FULL', 'INCREMENTAL']],
  [/^encoding$/, ["'UTF-8'", "'UTF-16le'"]],
  [/^journal_mode$/, ['WAL', 'OFF']],
  [/^locking_mode$/, ['NORMAL', 'EXCLUSIVE']],
  [/^max_page_count$/, ['40', '100000']],
  [/^cache_size$/, ['5', '500', '-2000', '-50000']],
  [/(_id|_version|_limit|_size|_timeout|_vacuum|threads)$/, ['0', '3', '4096']],
  [/./, ['ON', 'OFF']],
];

/** Without this mask, the effect of `optimize` depends on which queries have run on the connection. */
const OPTIMIZE_ALL_TABLES = '0x10002';

const isPortable = (name: string): boolean =>
  [PORTABLE_SETTINGS, STORED_SETTINGS, TUNING, REPORTS].some(list => list.includes(name));

export function setPragma(random: SeededRandom, name: string, schema = ''): Statement {
  const [, values] = ARGUMENTS.find(([names]) => names.test(name))!;
  const sql = `PRAGMA ${schema}${name} = ${random.pick(values)}`;
  if (name === 'incremental_vacuum' || (STORED_SETTINGS.includes(name) && name !== 'encoding')) return write(sql);
  return isPortable(name) ? control(sql) : { ...control(sql), binds: 'connection' };
}

function pragmaTable(name: string): Statement {
  const takesName = /^(table_x?info|index_|foreign_key_list)/.test(name);
  const statement = read(`SELECT * FROM pragma_${name}${takesName ? "('child')" : ''}`);
  return isPortable(name) && !THREAD_LOCAL.includes(name) ? statement : { ...statement, binds: 'statement' };
}

/** Returns a statement that reads or sets a pragma, in any syntax. */
export function usePragma(random: SeededRandom, name: string): Statement {
  const schema = random.pick(['', '', 'main.']);
  if (name === 'optimize') {
    const prefix = random.pick([`PRAGMA ${schema}`, 'SELECT * FROM pragma_']);
    return { ...write(`${prefix}optimize(${OPTIMIZE_ALL_TABLES})`), binds: 'transaction' };
  }
  if (random.chance(0.35)) return setPragma(random, name, schema);
  const statement = random.chance(0.5) ? pragmaTable(name) : control(`PRAGMA ${schema}${name}`);
  return name === 'data_version' ? { ...statement, binds: 'connection' } : statement;
}
