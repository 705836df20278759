/** Shortens a normalized statement for a list, so that its FROM and WHERE clauses stay visible. */

const SHORT_LENGTH = 100;
const TOKEN = /"[^"]*"|`[^`]*`|\w+|[^]/g;
/** The keyword that ends each kind of column list. */
const LIST_ENDS: Readonly<Record<string, RegExp>> = { select: /^from$/i, set: /^(?:from|where)$/i };
/** Matches the quoted schema and table names that ORMs put before every name. */
const QUALIFIER = /^["`]/;

export function abbreviate(sql: string): string {
  if (sql.length <= SHORT_LENGTH) return sql;
  const tokens = sql.match(TOKEN)!;
  let text = '';
  for (let i = 0; i < tokens.length; i++) {
    if (tokens[i + 1] === '.' && QUALIFIER.test(tokens[i]!)) {
      i++;
      continue;
    }
    text += tokens[i]!;
    const end = listEnd(tokens, i);
    if (end === undefined) continue;
    text += ' … ';
    i = end - 1;
  }
  return text;
}

/** Returns the position of the keyword after the list of several columns that follows `start`, if there is one. */
function listEnd(tokens: readonly string[], start: number): number | undefined {
  const keyword = tokens[start]!.toLowerCase();
  if (!Object.hasOwn(LIST_ENDS, keyword)) return undefined;
  let hasComma = false;
  for (let i = start, depth = 0; i < tokens.length && depth >= 0; i++) {
    if (tokens[i] === '(') depth++;
    else if (tokens[i] === ')') depth--;
    else if (tokens[i] === ',') hasComma = true;
    else if (depth === 0 && LIST_ENDS[keyword]!.test(tokens[i]!)) return hasComma ? i : undefined;
  }
  return undefined;
}
