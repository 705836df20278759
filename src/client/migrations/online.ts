/** Decides whether a migration needs an online index build, and asks the leader for one (design rules, "Online indexes"). */

import { DqliteError } from '../../base/lib/errors.ts';
import type { IndexBuildActivity } from '../../base/lib/statement-statistics.ts';
import { isLargeTableSql, parseCreateIndex } from '../../base/sql/indexes.ts';
import { feature } from '../../protocol/wire/index.ts';
import type { Clock } from '../../base/host/types.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import { Cancellation } from '../transport/cancellation.ts';
import { expectKind } from '../transport/connection.ts';
import { withOutcome } from '../transport/failure.ts';
import type { LeaderSession } from '../transport/session.ts';
import type { CallOptions } from '../types.ts';
import type { MigrationScript } from './script.ts';

/** A dedicated connection, from `Client.reserve`. */
export interface MigrationConnection extends StatementExecutor, AsyncDisposable {
  readonly session: LeaderSession;
}

/** How a migration runs with the `online` option. `reason` is worded to follow "the migration NAME". */
export type IndexPlan =
  | { readonly kind: 'ordinary' | 'online' }
  | { readonly kind: 'blocking' | 'rejected'; readonly reason: string };

/** The leader reports the progress several times a second. */
const SILENCE_LIMIT_MS = 30_000;
const FIND_OBJECT_SQL =
  'SELECT name FROM main.sqlite_master WHERE type = ? AND name = ? COLLATE NOCASE AND rootpage > 0';

/** Asks the leader, because a local replica may be missing the tables of earlier migrations. */
export async function planIndexes(
  connection: MigrationConnection,
  { statements, hasVacuum }: MigrationScript,
  call: CallOptions,
): Promise<IndexPlan> {
  const first = async (sql: string, ...values: string[]): Promise<unknown> =>
    ((await connection.query(sql, values, { ...call, rows: 'array' }))[0] as unknown[] | undefined)?.[0];
  const indexes = statements.flatMap(({ text }) => parseCreateIndex(text) ?? []);
  const hasOnlyIndexes = indexes.length === statements.length && !hasVacuum;
  const large = new Set<string>();
  for (const index of indexes) {
    // Other statements may drop an existing index first.
    if (hasOnlyIndexes && (await first(FIND_OBJECT_SQL, 'index', index.name)) !== undefined) continue;
    const table = (await first(FIND_OBJECT_SQL, 'table', index.table)) as string | undefined;
    if (table !== undefined && (await first(isLargeTableSql(table))) !== undefined) large.add(table);
  }
  if (large.size === 0) return { kind: 'ordinary' };
  const tables = [...large].join(', ');
  if (!hasOnlyIndexes) {
    const reason = `blocks writers while it indexes ${tables}, because it contains other statements`;
    return { kind: 'blocking', reason };
  }
  const reject = (obstacle: string): IndexPlan => ({
    kind: 'rejected',
    reason: `cannot index ${tables} online: ${obstacle}`,
  });
  if (!connection.session.supports(feature.indexBuilds))
    return reject('the leader runs C dqlite, or dqlite-node before 1.0.0-rc.3');
  if (Number(await first('SELECT auto_vacuum FROM pragma_auto_vacuum')) !== 0)
    return reject('the database uses auto_vacuum');
  for (const table of large)
    if ((await first("SELECT 1 FROM pragma_table_list(?) WHERE schema = 'main' AND wr", table)) !== undefined)
      return reject(`${table} is a WITHOUT ROWID table`);
  return { kind: 'online' };
}

/** Resolves when the leader has committed the statements. Closing the connection cancels the build. */
export async function buildIndexes(
  session: LeaderSession,
  script: { readonly record: string; readonly indexes: string },
  clock: Clock,
  { signal, timeoutMs = 0 }: CallOptions,
  onProgress: (activity: IndexBuildActivity) => void,
): Promise<void> {
  if (!session.supports(feature.indexBuilds)) {
    throw new DqliteError('UNSUPPORTED', `the new leader ${session.address} cannot build indexes online`, {
      hint: 'upgrade it to dqlite-node 1.0.0-rc.3 or later, or transfer leadership',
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
