/** Summarizes SQL for traces. A summary omits literals, so it has no personal data and is stable across values. */

import { toAsciiUpper } from './quote.ts';
import { kindOfVerb } from './statements.ts';
import { tokensOf } from './tokens.ts';

const DDL_VERBS: ReadonlySet<string> = new Set(['CREATE', 'ALTER', 'DROP', 'ANALYZE', 'REINDEX']);
/** Keywords that precede an object name, possibly with `MODIFIERS` in between. */
const NAME_INTRODUCERS: ReadonlySet<string> = new Set([
  ...['FROM', 'JOIN', 'INTO', 'UPDATE', 'TABLE', 'INDEX', 'VIEW', 'TRIGGER', 'PRAGMA'],
]);
const MODIFIERS = /^(?:OR|ROLLBACK|ABORT|REPLACE|FAIL|IGNORE|IF|NOT|EXISTS)$/;
/** OpenTelemetry's limit for summaries. */
const MAX_SUMMARY_LENGTH = 255;

function isVerb(word: string, previous: string): boolean {
  if (word === 'SELECT') return true;
  // In other positions, the word is a function or a clause, as in replace(a, b), ON DELETE or DO UPDATE.
  if (!['', ';', ')', 'EXPLAIN', 'PLAN'].includes(previous)) return false;
  return DDL_VERBS.has(word) || ['change', 'pragma', 'vacuum'].includes(kindOfVerb(word));
}

/** Returns the operations and tables of an SQL string, such as `INSERT visit SELECT guest`. */
export function summarizeSql(sql: string): string {
  let summary = '';
  let previous = '';
  let awaitsName = false;
  for (const { kind, start, end } of tokensOf(sql)) {
    const text = sql.slice(start, end);
    const word = kind === 'name' ? '' : toAsciiUpper(text);
    if (awaitsName && (MODIFIERS.test(word) || sql[end] === '.' || word === '.')) continue;
    const verb = isVerb(word, previous);
    const isName: boolean = awaitsName && !verb && (kind === 'name' || kind === 'word');
    awaitsName = !isName && NAME_INTRODUCERS.has(word) && (verb || word !== 'UPDATE') && previous !== 'DISTINCT';
    previous = word;
    if (!isName && !verb) continue;
    const longer = `${summary} ${isName ? text : word}`.trimStart();
    if (longer.length > MAX_SUMMARY_LENGTH) break;
    summary = longer;
  }
  return summary;
}
