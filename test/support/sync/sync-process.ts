/**
 * A test application with the synchronous driver. It opens `app.db` with settings from the environment, and runs commands that
 * arrive as JSON lines. Each response is also a JSON line.
 */

import { createInterface } from 'node:readline';
import { isMainThread, parentPort } from 'node:worker_threads';
import Database, { SqliteError } from '../../../src/drivers/sync/index.ts';

export interface SyncOrder {
  readonly sql?: string;
  /** The name of a function that doubles its argument. */
  readonly defines?: string;
  /** Runs `sql` with `exec`. The answer has the error's code and its `committed`. */
  readonly isScript?: boolean;
  /** Runs the statement when the process exits. */
  readonly isLast?: boolean;
  /** The process id of the leader, which is killed during a transaction. */
  readonly kills?: number;
  /** That transaction begins and ends with these statements, not with those of `transaction()`. */
  readonly byHand?: readonly [begin: string, end: string];
  readonly values?: readonly (string | number)[];
  /** Runs the statement this many times, with the run number as its last parameter. */
  readonly times?: number;
  /** Each run is a transaction that also reads: its number must equal the count of earlier rows. */
  readonly counts?: boolean;
}

export interface SyncAnswer {
  readonly rows?: unknown;
  /** The runs that succeeded. */
  readonly done?: readonly number[];
  /** The codes of errors. */
  readonly codes: readonly string[];
}

const db = new Database('app.db');

const codeOf = ({ code, clusterChanged }: SqliteError): string => (clusterChanged ? `${code} clusterChanged` : code);

/** Continues after each error, like an application that expects errors. Returns the outcome of each step. */
function loseTransaction(leader: number, byHand: SyncOrder['byHand']): SyncAnswer {
  const codes: string[] = [];
  const step = (work: () => unknown): void => {
    try {
      work();
      codes.push('done');
    } catch (error) {
      codes.push(error instanceof SqliteError ? error.code : String(error));
    }
  };
  const insert = db.prepare('INSERT INTO visit VALUES (?)');
  const work = (): void => {
    insert.run('debit');
    process.kill(leader, 'SIGKILL');
    step(() => insert.run('first'));
    step(() => insert.run('second'));
    step(() => db.exec("INSERT INTO visit VALUES ('script')"));
    step(() => db.transaction(() => insert.run('inner'))());
    step(() => db.exec("BEGIN; INSERT INTO visit VALUES ('other')"));
    step(() => db.prepare('SELECT count(*) FROM visit').get());
    step(() => [...db.prepare('SELECT name FROM visit').iterate()]);
    codes.push(`${db.inTransaction}`);
  };
  if (byHand === undefined) step(db.transaction(work));
  else {
    db.exec(byHand[0]);
    work();
    step(() => db.prepare(byHand[1]).run());
  }
  codes.push(`${db.inTransaction}`);
  // Applications send this after each failed COMMIT.
  if (byHand !== undefined) step(() => db.exec('ROLLBACK'));
  step(() => insert.run('after'));
  return { codes };
}

function run({
  sql = '',
  values = [],
  times,
  counts,
  defines,
  isScript,
  isLast,
  kills,
  byHand,
}: SyncOrder): SyncAnswer {
  if (defines !== undefined) db.function(defines, (value: number) => 2 * value);
  if (kills !== undefined) return loseTransaction(kills, byHand);
  if (isScript === true) {
    try {
      db.exec(sql);
      return { codes: [] };
    } catch (error) {
      return { codes: [codeOf(error as SqliteError), String((error as SqliteError).committed)] };
    }
  }
  if (isLast === true) {
    process.on('exit', () => db.exec(sql));
    return { codes: [] };
  }
  const done: number[] = [];
  const codes: string[] = [];
  let statement: ReturnType<typeof db.prepare>;
  try {
    statement = db.prepare(sql);
  } catch (error) {
    return { codes: [codeOf(error as SqliteError)] };
  }
  const runCounted = db.transaction(() => {
    statement.run(...values, db.prepare<[], number>('SELECT count(*) FROM visit').pluck().get()!);
  });
  for (let i = 0; i < (times ?? 0); i++) {
    try {
      if (counts === true) runCounted();
      else statement.run(...values, i);
      done.push(i);
      if (i === 5) console.log('writing');
    } catch (error) {
      if (!(error instanceof SqliteError)) throw error;
      codes.push(codeOf(error));
    }
  }
  if (times !== undefined) return { done, codes };
  return { rows: statement.reader ? statement.all(...values) : statement.run(...values), codes };
}

if (isMainThread) {
  console.log('ready');
  createInterface({ input: process.stdin })
    .on('line', line => console.log(`answer ${JSON.stringify(run(JSON.parse(line) as SyncOrder))}`))
    .on('close', () => process.exit());
} else {
  parentPort!.postMessage(run({ sql: 'INSERT INTO visit VALUES (?)', values: ['worker'] }));
}
