/** Recognizes SQL that uses local time, and warns if Node.js may read `TZ` differently from the C library of a native driver. */

import { namedZone } from '../../base/lib/time-zones.ts';
import { printNotice } from './print.ts';

const MODIFIER = /['"](?:localtime|utc)['"]/i;
const DATE_FUNCTION_CALL = /^(?:date|time|datetime|julianday|unixepoch|strftime)\s*\($/i;
/** Matches quoted text, comments and parentheses. An opening parenthesis includes the name before it. */
const TOKEN = /'[^']*'|"[^"]*"|--.*|\/\*[^]*?(?:\*\/|$)|\b\w+\s*\(|[()]/g;

/** Whether `sql` passes 'localtime' or 'utc' to a date function. Elsewhere, 'UTC' is an ordinary value. */
export function usesTimeZone(sql: string): boolean {
  if (!MODIFIER.test(sql)) return false;
  const openCalls: string[] = [];
  for (const [token] of sql.matchAll(TOKEN)) {
    if (token === ')') openCalls.pop();
    else if (/^['"]/.test(token)) {
      if (MODIFIER.test(token) && openCalls.some(call => DATE_FUNCTION_CALL.test(call))) return true;
    } else if (/^[\w(]/.test(token)) openCalls.push(token);
  }
  return false;
}

/** A POSIX zone without daylight saving time, such as UTC0 or JST-9. */
const FIXED_ZONE = /^[a-z]{3,}([+-]?\d{1,2})$/i;

function isReadCorrectly(zone: string): boolean {
  if (zone === '' || zone === '/etc/localtime' || (/^[a-z]/i.test(zone) && namedZone(zone) !== undefined)) return true;
  return 60 * Number(FIXED_ZONE.exec(zone)?.[1]) === new Date().getTimezoneOffset();
}

let checkedVariable: string | undefined;
let hasWarned = false;

/** Warns once if `TZ` is a path or a POSIX rule. Call this for SQL that uses local time. */
export function checkZoneVariable(): void {
  if (hasWarned) return;
  const variable = process.env['TZ'] ?? '';
  if (variable === checkedVariable) return;
  checkedVariable = variable;
  if (isReadCorrectly(variable.replace(/^:/, ''))) return;
  hasWarned = true;
  printNotice(
    `dqlite-node: SQL uses 'localtime' or 'utc', but TZ=${variable} is not an IANA time zone name. Node.js does not follow such a ` +
      "value reliably, so results can differ from a native driver's. Set TZ to a name such as Europe/Berlin",
  );
}
