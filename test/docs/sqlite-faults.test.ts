/** The likely faults in docs/reference/sqlite-faults.md exist, and their workarounds work. After an upgrade of SQLite, delete those that are fixed. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import Database from '../../src/drivers/sync/index.ts';

const TICKETS = `
  CREATE TABLE ticket (id INT, author INT, queue INT); CREATE TABLE reply (ticket INT, status TEXT);
  CREATE INDEX ticket_author ON ticket (author, id); CREATE INDEX ticket_queue ON ticket (queue);
  INSERT INTO ticket VALUES (10, 7, 2), (20, 5, 6); INSERT INTO reply VALUES (10, 'open'), (20, 'held');
  CREATE VIEW inbox AS SELECT *, (SELECT status FROM reply WHERE ticket = ticket.id) AS status FROM ticket`;
const inbox = (author: string): string =>
  `SELECT count(*) FROM inbox WHERE (${author} = 5 OR queue = 2) AND (status = 'open' OR status = 'held')`;

const grouped = (list: string): string =>
  `SELECT json_object('tags', ${list}), count(*) OVER () FROM (SELECT 1 AS post, 'a' AS tag) GROUP BY post`;

const guarded = (check: string): string => `
  CREATE TABLE month (n INT, isClosed INT); INSERT INTO month VALUES (1, 0), (2, 1); CREATE TABLE booking (id);
  CREATE TRIGGER guard BEFORE INSERT ON booking BEGIN ${check}; END; INSERT INTO booking VALUES (1);`;
const BOOKINGS = 'SELECT count(*) FROM booking';

const NOTES = 'CREATE VIRTUAL TABLE note USING fts5(text)';

const FAULTS = {
  'two ORs on a view with a subquery column': {
    right: 2,
    faulty: [TICKETS, inbox('author')],
    workaround: [TICKETS, inbox('+author')],
  },
  'a JSON aggregate next to a window function': {
    right: '{"tags":["a"]}',
    faulty: ['', grouped('json_group_array(tag)')],
    workaround: ['', grouped('json(json_group_array(tag))')],
  },
  'RETURNING rowid from an FTS5 table': {
    right: 1,
    faulty: [NOTES, "INSERT INTO note VALUES ('a') RETURNING rowid"],
    workaround: [`${NOTES}; INSERT INTO note VALUES ('a')`, 'SELECT last_insert_rowid()'],
  },
  "ORDER BY with LIMIT in a trigger's SELECT": {
    right: 0,
    faulty: [guarded('SELECT iif(isClosed, RAISE(IGNORE), 0) FROM month ORDER BY n DESC LIMIT 1'), BOOKINGS],
    workaround: [guarded('SELECT RAISE(IGNORE) WHERE (SELECT isClosed FROM month ORDER BY n DESC LIMIT 1)'), BOOKINGS],
  },
} as const;

function valueOf([setup, query]: readonly [string, string]): unknown {
  const db = new Database(':memory:');
  try {
    return db.exec(setup).prepare(query).pluck().get();
  } finally {
    db.close();
  }
}

for (const [name, { right, faulty, workaround }] of Object.entries(FAULTS)) {
  test(`the documented fault of SQLite exists, and its workaround works: ${name}`, () => {
    assert.notEqual(valueOf(faulty), right);
    assert.equal(valueOf(workaround), right);
  });
}
