/** Decides whether a migration needs an online index build, and asks the leader for one (design rules, "Online indexes"). */

import { DqliteError } from '../../base/lib/errors.ts';
import {
  SQLITE_CONSTRAINT,
  SQLITE_CORRUPT,
  SQLITE_ERROR,
  SQLITE_MISMATCH,
  SQLITE_TOOBIG,
} from '../../base/lib/sqlite-codes.ts';
import type { IndexBuildActivity } from '../../base/lib/statement-statistics.ts';
import { isLargeTableSql, parseCreateIndex } from '../../base/sql/indexes.ts';
import { foldCase } from '../../base/sql/quote.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import type { Clock } from '../../base/host/types.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import { Cancellation } from '../transport/cancellation.ts';
import { expectKind } from '../transport/connection.ts';
import { withOutcome } from '../transport/failure.ts';
import type { LeaderSession } from '../transport/session.ts';
import type { CallOptions } from '../types.ts';
import type { MigrationScript, MigrationStatement } from './script.ts';
import { TableOrigins } from './table-origins.ts';

/** A dedicated connection, from `Client.reserve`. */
export interface MigrationConnection extends StatementExecutor, AsyncDisposable {
  readonly session: LeaderSession;
}

/** How a migration runs with `online: true`. `reason` is worded to follow "the migration NAME". */
export type IndexPlan =
  | { readonly kind: 'ordinary' | 'online' }
  | { readonly kind: 'blocking' | 'rejected'; readonly reason: string };

/** The leader reports the progress several times a second. */
const SILENCE_LIMIT_MS = 30_000;
const FIND_INDEX_SQL = "SELECT 1 FROM main.sqlite_master WHERE type = 'index' AND name = ? COLLATE NOCASE";
const IS_WITHOUT_ROWID_SQL = "SELECT 1 FROM pragma_table_list(?) WHERE schema = 'main' AND wr";
const LIST_TABLES_SQL = "SELECT name FROM main.sqlite_master WHERE type = 'table' AND rootpage > 0";

/** The errors that the same SQL would cause under the lock. */
const SQL_ERRORS: ReadonlySet<number> = new Set([
  SQLITE_ERROR,
  SQLITE_CONSTRAINT,
  SQLITE_MISMATCH,
  SQLITE_TOOBIG,
  SQLITE_CORRUPT,
]);

export const hasOnlyIndexes = ({ statements, hasVacuum }: MigrationScript): boolean =>
  statements.length > 0 && !hasVacuum && statements.every(({ text }) => parseCreateIndex(text) !== undefined);

/** Whether an online build has failed for another reason than its SQL. */
export function mayBuildUnderLock(error: DqliteError): boolean {
  if (error.code !== 'SQLITE') return error.code !== 'CLOSED';
  const isBuildError = hasReason(error, 'cannotBuildOnline') || hasReason(error, 'runnerExited');
  return isBuildError || !SQL_ERRORS.has(error.sqliteCode! & 0xff);
}

/** `pending` has the statements of earlier migrations that a dry run has not applied. */
export async function planIndexes(
  connection: MigrationConnection,
  script: MigrationScript,
  pending: readonly MigrationStatement[],
  call: CallOptions,
): Promise<IndexPlan> {
  const { statements } = script;
  const first = async (sql: string, ...values: string[]): Promise<unknown> =>
    ((await connection.query(sql, values, { ...call, rows: 'array' }))[0] as unknown[] | undefined)?.[0];
  const indexes = statements.map(({ text }) => parseCreateIndex(text));
  if (indexes.every(index => index === undefined)) return { kind: 'ordinary' };
  const isEligible = hasOnlyIndexes(script);
  const rows = (await connection.query(LIST_TABLES_SQL, [], { ...call, rows: 'array' })) as [string][];
  const existing = new Map(rows.map(([name]) => [foldCase(name), name]));
  const origins = new TableOrigins(pending);
  /** The large tables that get an index, each with its name in the database. */
  const large = new Map<string, string | undefined>();
  for (const [i, index] of indexes.entries()) {
    origins.add(statements[i]!);
    // Other statements may drop an existing index first.
    if (index === undefined || (isEligible && (await first(FIND_INDEX_SQL, index.name)) !== undefined)) continue;
    const { stored, sources } = origins.of(index.table);
    for (const source of sources) {
      if (existing.has(source) && (await first(isLargeTableSql(source))) !== undefined)
        large.set(existing.get(index.table) ?? index.table, stored);
    }
  }
  if (large.size === 0) return { kind: 'ordinary' };
  const tables = [...large.keys()].join(', ');
  if (!isEligible) {
    const reason = `blocks writers while it indexes ${tables}, because it contains other statements`;
    return { kind: 'blocking', reason };
  }
  const reject = (obstacle: string): IndexPlan => ({
    kind: 'rejected',
    reason: `cannot index ${tables} online: ${obstacle}`,
  });
  if (!connection.session.isDqliteNode) return reject('the leader runs C dqlite');
  if (Number(await first('SELECT auto_vacuum FROM pragma_auto_vacuum')) !== 0)
    return reject('the database uses auto_vacuum');
  for (const [table, stored] of large)
    if (stored !== undefined && (await first(IS_WITHOUT_ROWID_SQL, stored)) !== undefined)
      return reject(`${table} is a WITHOUT ROWID table`);
  return { kind: 'online' };
}

/** Returns how to change a pending file that blocks writers. A drop that commits before a build leaves the table without its index. */
export function blockingFileAdvice({ statements }: MigrationScript): string {
  const has = (start: string): boolean => statements.some(({ head }) => head.startsWith(start));
  if (has('DROP TABLE'))
    return 'it also drops a table, so apply it unchanged at a quiet time. Splitting a rebuild would leave the table without its UNIQUE constraints and indexes';
  if (has('DROP INDEX'))
    return 'it also drops an index, which must stay until its replacement is built. Create the new index under a new name in its own migration, and drop the old index in a later one';
  return 'move the indexes to their own migration';
}

/** Resolves when the leader has committed the statements. Closing the connection cancels the build. */
export async function buildIndexes(
  session: LeaderSession,
  script: { readonly record: string; readonly indexes: string },
  clock: Clock,
  { signal, timeoutMs = 0 }: CallOptions,
  onProgress: (activity: IndexBuildActivity) => void,
): Promise<void> {
  if (!session.isDqliteNode) {
    throw new DqliteError('UNSUPPORTED', `the new leader ${session.address} cannot build indexes online`, {
      hint: 'upgrade it to dqlite-node, or transfer leadership',
    });
  }
  const cancellation = Cancellation.of(clock, signal, timeoutMs);
  cancellation?.onCancel(() => session.close());
  try {
    for (let request = script; ; request = { record: '', indexes: '' }) {
      const reply = await session.connection.callWithTimeout(clock, SILENCE_LIMIT_MS, {
        kind: 'buildIndexes',
        ...request,
      });
      if (reply.kind === 'empty') return;
      onProgress(JSON.parse(expectKind('report', reply).json) as IndexBuildActivity);
    }
  } catch (error) {
    session.close();
    // The last commit may have been on its way.
    throw cancellation?.error === undefined ? error : withOutcome(cancellation.error, { committed: 'unknown' });
  } finally {
    cancellation?.end();
  }
}
