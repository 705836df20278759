/** Recognizes an UPDATE or DELETE that affects every row. */

import { splitStatements, wordsOf } from '../../../base/sql/words.ts';

const VERBS = new Set(['select', 'values', 'insert', 'replace', 'update', 'delete']);

/** Returns the verb of the first UPDATE or DELETE that has no WHERE clause. */
export function unfilteredVerb(sql: string): 'UPDATE' | 'DELETE' | undefined {
  for (const { text } of splitStatements(sql)) {
    const words = outerKeywords(text);
    const verb = words[0] === 'with' ? words.find(word => VERBS.has(word)) : words[0];
    if ((verb === 'update' || verb === 'delete') && !words.includes('where'))
      return verb === 'update' ? 'UPDATE' : 'DELETE';
  }
  return undefined;
}

function outerKeywords(statement: string): string[] {
  let depth = 0;
  return wordsOf(statement).flatMap(({ keyword }) => {
    if (keyword === '(') depth++;
    else if (keyword === ')') depth--;
    return depth === 0 && /^[a-z]+$/.test(keyword) ? keyword : [];
  });
}
