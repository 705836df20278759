/** The application's tables, and the check of their rows against the outcome that each write reported. */

import type { Client } from '../../src/client/index.ts';

export const TICKET_COLUMNS = `id INTEGER PRIMARY KEY AUTOINCREMENT, key TEXT NOT NULL, parent TEXT,
  status TEXT NOT NULL DEFAULT 'open', children INTEGER NOT NULL DEFAULT 0`;
/** The key is not unique, so that a repeated write leaves a second row. */
export const TICKET_INDEX = 'CREATE INDEX ticket_key ON ticket (key)';
export const INITIAL_TICKETS = 200;

export const TICKET_SCHEMA: string = `
  CREATE TABLE ticket (${TICKET_COLUMNS});
  ${TICKET_INDEX};
  CREATE TABLE comment (ticket INTEGER NOT NULL REFERENCES ticket ON DELETE CASCADE);
  CREATE INDEX comment_ticket ON comment (ticket);
  WITH RECURSIVE c(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM c LIMIT ${INITIAL_TICKETS})
    INSERT INTO ticket (key) SELECT 'initial ' || n FROM c;`;

export const initialKey = (number: number): string => `initial ${number}`;

export interface Ticket {
  readonly key: string;
  /** The key of an initial ticket. */
  readonly parent: string;
}

export const selectTicket = (key: string): string => `SELECT id FROM ticket WHERE key = '${key}'`;

export const insertTicket = ({ key }: Ticket): string => `INSERT INTO ticket (key) VALUES ('${key}')`;

/** The statements of a transaction that inserts a ticket with a comment, and counts it in its parent. */
export const insertChild = ({ key, parent }: Ticket): string[] => [
  `INSERT INTO ticket (key, parent) VALUES ('${key}', '${parent}')`,
  `INSERT INTO comment ${selectTicket(key)}`,
  `UPDATE ticket SET children = children + 1 WHERE key = '${parent}'`,
];

/** Each query returns the rows that are wrong. */
const INVARIANTS: Readonly<Record<string, string>> = {
  'written twice': 'SELECT key FROM ticket GROUP BY key HAVING count(*) > 1',
  'wrong status': "SELECT key FROM ticket WHERE status <> 'open'",
  'ticket without its comment':
    'SELECT key FROM ticket WHERE parent NOT NULL AND (SELECT count(*) FROM comment WHERE ticket = id) <> 1',
  'comment without its ticket': 'SELECT ticket AS key FROM comment WHERE ticket NOT IN (SELECT id FROM ticket)',
  'wrong number of children': `
    SELECT key FROM ticket LEFT JOIN (SELECT parent AS key, count(*) AS actual FROM ticket GROUP BY parent) USING (key)
    WHERE children <> coalesce(actual, 0)`,
};

export type Committed = boolean | 'unknown';

/** Returns a description of each wrong row. `outcomes` has the writes that had ended when `db` was read or copied. */
export async function checkTickets(db: Client, outcomes: ReadonlyMap<string, Committed>): Promise<string[]> {
  const keysOf = async (sql: string): Promise<string[]> => (await db.query<{ key: string }>(sql)).map(({ key }) => key);
  const problems: string[] = [];
  const stored = new Set(await keysOf('SELECT key FROM ticket'));
  for (const [key, committed] of outcomes) {
    if (committed === true && !stored.has(key)) problems.push(`acknowledged, but lost: ${key}`);
    if (committed === false && stored.has(key)) problems.push(`reported as not committed, but stored: ${key}`);
  }
  for (const [problem, sql] of Object.entries(INVARIANTS)) {
    for (const key of await keysOf(sql)) problems.push(`${problem}: ${key}`);
  }
  return problems;
}
