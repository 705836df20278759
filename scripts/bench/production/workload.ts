/** The aged table of the production benchmark, and the calls on it. */

import { firstRow, type Database, type Statements } from '../database.ts';
import { between, distinct } from '../generators.ts';
import { checkInvariants } from '../mixes/mix.ts';
import { insertRow, INVARIANTS, loadRows, SCORES } from '../sustained-workload.ts';

const AGED_FRACTION = 0.1;
const AGING_BATCH_ROWS = 400;
const HOT_ROWS = 50;
/** The pages of this many scattered rows fit into the cache. */
const WORKING_SET_ROWS = 4000;
export const SCAN_ROWS = 50_000;

/** Loads the rows, and then updates some of them in random order. Returns the number of updates. */
export async function loadAgedRows(db: Database, dialect: 'sqlite' | 'postgres', rows: number): Promise<number> {
  await loadRows(db, dialect, rows);
  let edits = 0;
  while (edits < AGED_FRACTION * rows) {
    const ids = distinct(AGING_BATCH_ROWS, () => between(1, rows));
    await db.script(`UPDATE doc SET edits = edits + 1 WHERE id IN (${ids.join()})`);
    edits += ids.length;
  }
  if (dialect === 'postgres') await db.script('VACUUM ANALYZE');
  return edits;
}

async function readRow(on: Statements, id: number, lock: '' | ' FOR UPDATE' = ''): Promise<void> {
  const row = await firstRow<{ id: number }>(on, `SELECT id, score, body FROM doc WHERE id = ?${lock}`, id);
  if (row.id !== id) throw new Error(`the query for row ${id} returned row ${row.id}`);
}

function updateRow(on: Statements, id: number): Promise<number> {
  return on.exec('UPDATE doc SET score = ?, edits = edits + 1 WHERE id = ?', between(0, SCORES), id);
}

export class Calls {
  readonly #rows: number;
  readonly #acknowledged: { count: number; edits: number };

  constructor(rows: number, edits: number) {
    this.#rows = rows;
    this.#acknowledged = { count: rows, edits };
  }

  coldRead(db: Database): Promise<void> {
    return readRow(db, between(1, this.#rows));
  }

  hotRead(db: Database): Promise<unknown> {
    return firstRow(db, 'SELECT score FROM doc WHERE id = ?', between(1, HOT_ROWS));
  }

  workingSetRead(db: Database): Promise<void> {
    return readRow(db, 1 + between(0, WORKING_SET_ROWS - 1) * Math.floor(this.#rows / WORKING_SET_ROWS));
  }

  scan(db: Database): Promise<unknown> {
    const first = this.#rows / 2;
    return firstRow(db, 'SELECT sum(edits) FROM doc WHERE id BETWEEN ? AND ?', first, first + SCAN_ROWS - 1);
  }

  async update(db: Database): Promise<void> {
    await updateRow(db, between(1, this.#rows));
    this.#acknowledged.edits++;
  }

  async insert(db: Database): Promise<void> {
    await insertRow(db, this.#rows);
    this.#acknowledged.count++;
  }

  /** Reads and then updates one row with an id up to `maxId`. */
  async transaction(db: Database, maxId: number = Infinity): Promise<void> {
    const id = between(1, Math.min(maxId, this.#rows));
    await db.transaction(async tx => {
      await readRow(tx, id, ' FOR UPDATE');
      await updateRow(tx, id);
    });
    this.#acknowledged.edits++;
  }

  /** Throws unless the database has exactly the acknowledged writes. */
  verify(system: string, db: Database): Promise<void> {
    return checkInvariants(system, db, INVARIANTS, this.#acknowledged);
  }
}
