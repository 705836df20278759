/** Recognizes an UPDATE or DELETE that affects every row. */

/** Comments, strings, quoted names, words (including parameters), and single characters. */
const TOKEN = /--[^\n]*|\/\*[^]*?(?:\*\/|$)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|[:@$]?[\w$\u0080-\uffff]+|\S/g;
const VERBS = new Set(['SELECT', 'VALUES', 'INSERT', 'UPDATE', 'DELETE']);

/** Returns `UPDATE` or `DELETE` if the first statement is one of them and has no WHERE clause. */
export function unfilteredVerb(sql: string): 'UPDATE' | 'DELETE' | undefined {
  const words: string[] = [];
  let depth = 0;
  for (const [token] of sql.matchAll(TOKEN)) {
    if (token === ';' && words.length > 0) break;
    if (token === '(') depth++;
    else if (token === ')') depth--;
    else if (depth === 0 && /^[a-z]+$/i.test(token)) words.push(token.toUpperCase());
  }
  const verb = words[0] === 'WITH' ? words.find(word => VERBS.has(word)) : words[0];
  return (verb === 'UPDATE' || verb === 'DELETE') && !words.includes('WHERE') ? verb : undefined;
}
