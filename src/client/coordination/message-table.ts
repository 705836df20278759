/**
 * The table behind `notify` and `listen` (design rules, "Notifications"). Ids are consecutive in commit order, so a
 * listener detects every gap.
 *
 * The table has no rowid, so a notification leaves `last_insert_rowid()` alone. A trigger prunes it, because the change
 * count of a separate DELETE would make optimistic transactions conflict. The newest row is never deleted.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { MESSAGE_TABLE } from '../../base/lib/helper-tables.ts';
import type { CallOptions } from '../types.ts';
import type { StatementExecutor } from './database.ts';
import { isLeaderLoss, withHelperTable } from './helper-table.ts';

const RETENTION_MS = 300_000;
const MAX_RETAINED_MESSAGES = 100_000;
/** When large messages exceed this total size, their oldest quarter is pruned. Small messages are limited by count. */
const MAX_RETAINED_BYTES = 64 * 1024 * 1024;
const LARGE_MESSAGE_BYTES = 1024;
/** One notification deletes at most this many expired messages. */
const MAX_PRUNED_MESSAGES = 1000;
/** A message dated further in the future than this was written under a wrong clock, and must not hold up pruning. */
const MAX_CLOCK_SKEW_MS = 24 * 60 * 60 * 1000;
export const MAX_NAME_LENGTH = 255;
const MAX_MESSAGE_BYTES = 4 * 1024 * 1024;

/** SQL for the current Unix time in milliseconds. It avoids `subsec`, which C dqlite's SQLite may not support. */
export const NOW_MS_SQL = "CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)";

const byteLengthSql = (text: string): string => `length(CAST(${text} AS BLOB))`;
const IS_LARGE_SQL = `${byteLengthSql('message')} > ${LARGE_MESSAGE_BYTES}`;
const LARGE_MESSAGES_SQL = `${MESSAGE_TABLE} INDEXED BY ${MESSAGE_TABLE}_large WHERE ${IS_LARGE_SQL}`;

const SCHEMA_STATEMENTS = [
  `CREATE TABLE IF NOT EXISTS ${MESSAGE_TABLE} (id INTEGER PRIMARY KEY, at INTEGER NOT NULL DEFAULT (${NOW_MS_SQL}),
  channel TEXT NOT NULL, message TEXT NOT NULL CHECK (json_valid(message))) STRICT, WITHOUT ROWID`,
  `CREATE TRIGGER IF NOT EXISTS ${MESSAGE_TABLE}_prune AFTER INSERT ON ${MESSAGE_TABLE} BEGIN
  DELETE FROM ${MESSAGE_TABLE} WHERE id < (SELECT id FROM ${MESSAGE_TABLE}
  WHERE +id > NEW.id - ${MAX_RETAINED_MESSAGES} AND at BETWEEN NEW.at - ${RETENTION_MS} AND NEW.at + ${MAX_CLOCK_SKEW_MS}
  OR id - ${MAX_PRUNED_MESSAGES} >= (SELECT min(id) FROM ${MESSAGE_TABLE}) ORDER BY id LIMIT 1); END`,
  `CREATE INDEX IF NOT EXISTS ${MESSAGE_TABLE}_large ON ${MESSAGE_TABLE} (id, ${byteLengthSql('message')}) WHERE ${IS_LARGE_SQL}`,
  // The sum scans the whole index, so the trigger computes it only for every 64th message and for very large messages.
  `CREATE TRIGGER IF NOT EXISTS ${MESSAGE_TABLE}_limit AFTER INSERT ON ${MESSAGE_TABLE}
  WHEN (NEW.id % 64 = 0 OR ${byteLengthSql('NEW.message')} > 65536)
  AND (SELECT sum(${byteLengthSql('message')}) FROM ${LARGE_MESSAGES_SQL}) > ${MAX_RETAINED_BYTES} BEGIN
  DELETE FROM ${MESSAGE_TABLE} WHERE id < (SELECT id FROM ${LARGE_MESSAGES_SQL}
  ORDER BY id LIMIT 1 OFFSET (SELECT count(*) / 4 FROM ${LARGE_MESSAGES_SQL})); END`,
];
const INSERT_SQL = `INSERT INTO ${MESSAGE_TABLE} (id, channel, message)
  VALUES ((SELECT coalesce(max(id), 0) + 1 FROM ${MESSAGE_TABLE}), ?, ?)`;

/** Returns whether a value can name a channel or a queue. The database would replace a lone surrogate, and so store another name. */
export const isStorableName = (name: unknown): boolean =>
  typeof name === 'string' && name !== '' && name.length <= MAX_NAME_LENGTH && !/[\0\p{Surrogate}]/u.test(name);

/** Throws DqliteError USAGE unless `channel` is a valid channel name. */
export function checkChannel(channel: unknown): void {
  if (isStorableName(channel)) return;
  throw new DqliteError('USAGE', `a channel must be a string of 1 to ${MAX_NAME_LENGTH} characters, without NUL`, {
    committed: false,
  });
}

/** Stores a message on a channel. `atomically` must run its statements, which create the table, in one transaction. */
export async function notify(
  db: Pick<StatementExecutor, 'exec'>,
  atomically: (statements: readonly string[]) => ReturnType<StatementExecutor['exec']>,
  channel: string,
  message: unknown,
  options: CallOptions,
): Promise<void> {
  checkChannel(channel);
  const parameters = [channel, serializeJson('the message of notify()', message, MAX_MESSAGE_BYTES)];
  const creator = { exec: () => atomically(SCHEMA_STATEMENTS) };
  const insert = (): Promise<unknown> => db.exec(INSERT_SQL, parameters, options);
  await withHelperTable(creator, MESSAGE_TABLE, SCHEMA_STATEMENTS.join(';\n'), insert, isLeaderLoss);
}

/** Encodes a value for a helper table. `what` names it in errors. Throws DqliteError USAGE. */
export function serializeJson(what: string, value: unknown, maxBytes: number): string {
  let json: string | undefined;
  let cause: unknown;
  try {
    json = JSON.stringify(value ?? null);
  } catch (error) {
    cause = error;
  }
  if (json === undefined) {
    throw new DqliteError('USAGE', `${what} cannot be serialized as JSON`, {
      hint: 'pass plain values: convert a bigint to a string, for example',
      committed: false,
      cause,
    });
  }
  const bytes = Buffer.byteLength(json);
  if (bytes <= maxBytes) return json;
  throw new DqliteError('USAGE', `${what} has ${bytes} bytes, but the limit is ${maxBytes}`, {
    hint: 'store the data in a table, and send its key',
    committed: false,
  });
}
