/** Reads the manual's table of procedures and the errors that they can cause. */

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../support/paths.ts';
import type { Access, Call } from './application.ts';
import { SOCKET_CLOSED } from './callers.ts';

/** The errors of a pause that lasts too long, as it can on an overloaded machine. The manual lists them below the table. */
const PAUSE_ERRORS = ['NO_LEADER', 'TIMEOUT'];
/** The documented 10 s, less a margin for timers that fire early. */
const MAX_PAUSE_MS = 9500;

/** The cells of a row. */
export type Effects = Readonly<Record<Access, string>>;

/** Returns the effects by the text of the first column, without its markup. */
export function documentedEffects(): Map<string, Effects> {
  const page = readFileSync(path.join(ROOT, 'docs/operations/maintenance.md'), 'utf8');
  const rows = [...page.matchAll(/^\| (.+) \| (.+) \| (.+) \|$/gm)].slice(2);
  return new Map(
    rows.map(([, procedure, read, write]) => [
      procedure!.replaceAll(/\]\(.*?\)|[[`]/g, ''),
      { read: read!, write: write! },
    ]),
  );
}

/** Whether the call succeeded, or failed as listed. What follows "WebSocket:" in a cell applies only to that transport. */
export function isDocumented({ caller, access, durationMs, failure }: Call, effects: Effects): boolean {
  if (failure === undefined) return true;
  if (caller.neverFailsWith?.includes(failure.code) === true) return false;
  const cell = caller.usesWebSocket === true ? effects[access] : effects[access].split('WebSocket:')[0]!;
  if (PAUSE_ERRORS.includes(failure.code)) return cell.startsWith('Pause') && durationMs >= MAX_PAUSE_MS;
  return cell.includes(failure.code === SOCKET_CLOSED ? SOCKET_CLOSED : `\`${failure.code}\``);
}
