/** Finds the objects that the statements of a migration create or change. */

import { scanSql } from '../../base/sql/statements.ts';
import { splitStatements, statementWords, type Word } from '../../base/sql/words.ts';

export interface SqlEffect {
  /** The statement's verb in lower case. REPLACE counts as INSERT. */
  readonly verb: string;
  /** The case-folded name of the table, index, view, trigger or PRAGMA. */
  readonly target: string | undefined;
  /** The words after the target. */
  readonly rest: readonly Word[];
}

/** For each verb, the verbs whose effect it can reverse. */
const VERBS_REVERSED_BY: Readonly<Record<string, readonly string[]>> = {
  drop: ['create', 'alter', 'insert', 'update', 'delete', 'drop'],
  create: ['drop', 'alter'],
  alter: ['alter', 'drop'],
  delete: ['insert', 'update', 'create'],
  insert: ['delete', 'insert', 'update', 'drop'],
  update: ['update', 'insert'],
  pragma: ['pragma'],
};

/** Skips the keywords after the verb at `start`, and a schema name. Some of them, such as TEMP and VIEW, can also name a table. */
function targetPosition(words: readonly Word[], start: number): number {
  let at = start + 1;
  const isAt = (pattern: RegExp, offset = 0): boolean => pattern.test(words[at + offset]?.keyword ?? '');
  if (isAt(/^or$/)) at += 2;
  if (isAt(/^(?:create|drop|alter)$/, -1)) at += isAt(/^(?:temp|temporary|unique|virtual)$/) ? 2 : 1;
  else if (isAt(/^(?:into|from)$/)) at++;
  if (isAt(/^if$/) && isAt(/^(?:not|exists)$/, 1)) at += isAt(/^not$/, 1) ? 3 : 2;
  return isAt(/^\.$/, 1) ? at + 2 : at;
}

export function effectsOf(sql: string): SqlEffect[] {
  return Array.from(splitStatements(sql), ({ text }) => {
    const verb = scanSql(text).statements[0]!.verb.toLowerCase();
    const words = statementWords(text);
    const start = words.findIndex(({ keyword }) => keyword === verb);
    const at = targetPosition(words, start);
    return { verb: verb === 'replace' ? 'insert' : verb, target: words[at]?.name, rest: words.slice(at + 1) };
  });
}

/** Returns whether `later` could be the down migration of `earlier`: it reverses a change to the same object. */
export function mayReverse(later: string, earlier: string): boolean {
  const done = effectsOf(earlier);
  return effectsOf(later).some(({ verb, target }) =>
    done.some(
      effect =>
        VERBS_REVERSED_BY[verb]?.includes(effect.verb) &&
        (effect.target === target || (effect.verb === 'alter' && effect.rest.at(-1)?.name === target)),
    ),
  );
}
