/** Historical queries and undo. Reading the archive is slow, so the response starts with progress lines. */

import { setting } from '../../../base/lib/setting-names.ts';
import { historyLimitOf, type Engine, type HistoryLimit } from '../../../core/engine/index.ts';
import { parseRestorePoint, realClock, formatLocalTime } from '../../../base/host/index.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import type {
  RestorePointText,
  RestoreProgress,
  RestorePointTask,
} from '../../../recovery/point-in-time/restore-point-tasks.ts';
import type { TableDifference } from '../../../recovery/undo/difference.ts';
import type { UndoWording } from '../../../recovery/undo/wording.ts';
import type { HttpExchange } from '../exchange.ts';
import { HttpFailure, invalidRequest } from '../failure.ts';
import { databaseKey } from '../hrana/requests.ts';
import { integerField, booleanFieldOrTrue, listField, requireObject, stringField, type JsonFields } from '../shape.ts';

/** The allowed clock skew: the browser computes restore points with its own clock, which may be ahead. */
const CLOCK_SKEW_MS = 5 * 60_000;
const [DEFAULT_ENTRIES, MAX_ENTRIES] = [30, 500];
const [DEFAULT_ROWS, MAX_ROWS] = [100, 1000];

/** The labels in the console's dialogs. Other HTTP clients get the names of the API's options, which are also those of the fields. */
const CONSOLE_WORDING: UndoWording = {
  missing: '"Missing rows only"',
  merge: 'select "Merge"',
  trustKeys: 'select "Trust keys"',
  skipConflicts: 'select "Skip conflicts"',
  allowSkipping: 'select "Skip conflicts"',
  skipConfirmation: 'use the button below the preview',
  force: undefined,
};

export interface HistoryCaller {
  readonly user: string;
  /** Aborts when the caller has left. */
  readonly signal: AbortSignal;
  /** Called when the task starts, because permissions can change while it waits. Throws SqlError. */
  readonly authorize: () => HistoryLimit | undefined;
  readonly onProgress: (progress: RestoreProgress) => void;
}

export interface HistoryReader {
  /** Runs a task on the archive. Resolves with the result as JSON, or rejects with DqliteError. */
  runTask(at: RestorePointText | undefined, task: RestorePointTask, caller: HistoryCaller): Promise<string>;
}

/** Sends progress lines, then the result. An error is also sent as a line, because the HTTP status is already sent. */
export async function handleHistory(
  { user, response }: HttpExchange,
  engine: Engine,
  reader: HistoryReader | undefined,
  database: string,
  fields: JsonFields,
): Promise<void> {
  const task = parseTask(database, fields);
  const key = databaseKey(database);
  const right = ['read', 'changes', 'compare'].includes(task.kind) ? 'read' : 'owner';
  const authorize = (): HistoryLimit | undefined => {
    engine.permissions.check(user, key, right);
    return historyLimitOf(engine, user, key, right);
  };
  authorize();
  if (reader === undefined) {
    throw new HttpFailure('NO_ARCHIVE', `this node has no archive: start it with ${setting('archive')}`, 404);
  }
  const at = ['read', 'compare', 'undo'].includes(task.kind) ? restorePointField(fields, 'at') : undefined;
  const resolvedTime = typeof at === 'string' ? `,"at":"${formatLocalTime(new Date(at))}"` : '';
  response.writeHead(200, { 'content-type': 'application/x-ndjson' });
  const left = new AbortController();
  if (response.destroyed) left.abort();
  response.once('close', () => left.abort());
  const onProgress = ({ entry, last }: RestoreProgress): void =>
    void response.write(`{"restored":${entry},"of":${last}}\n`);
  try {
    const answer = await reader.runTask(at, task, { user, signal: left.signal, authorize, onProgress });
    response.end(`{"result":${answer}${resolvedTime}}\n`);
  } catch (error) {
    const hint = error instanceof DqliteError ? error.hint : undefined;
    response.end(`{"error":${JSON.stringify({ code: 'PAST', message: messageOf(error), hint })}${resolvedTime}}\n`);
  }
}

/** Parses the body of a historical request. Throws HttpFailure. */
function parseTask(database: string, fields: JsonFields): RestorePointTask {
  if (fields['sql'] !== undefined)
    return { database, kind: 'read', sql: stringField(fields, 'sql'), isCsv: fields['csv'] === true };
  const kind = stringField(fields, 'do');
  if (kind === 'changes') return { database, kind };
  const tables = fields['tables'] === undefined ? undefined : listField(fields, 'tables').map(String);
  const count = (name: string, min: number, max = Number.MAX_SAFE_INTEGER): number | undefined => {
    const value = (fields[name] ?? undefined) === undefined ? undefined : integerField(fields, name);
    if (value === undefined || (value >= min && value <= max)) return value;
    throw invalidRequest(`"${name}" must be ${value < min ? `at least ${min}` : `at most ${max}`}`);
  };
  if (kind === 'history') {
    const since = fields['since'] === undefined ? undefined : restorePointField(fields, 'since');
    const limit = count('limit', 1, MAX_ENTRIES) ?? DEFAULT_ENTRIES;
    return { database, kind, tables, since, limit, before: count('before', 2), minRows: count('minRows', 0) };
  }
  if (kind === 'rows') {
    const [entry, limit] = [integerField(fields, 'entry'), count('limit', 1, MAX_ROWS) ?? DEFAULT_ROWS];
    return { database, kind, tables, entry, limit, offset: count('offset', 0) ?? 0 };
  }
  if (kind !== 'compare' && kind !== 'undo')
    throw invalidRequest('"do" must be "history", "rows", "compare", "changes" or "undo"');
  const flag = (name: string): boolean => fields[name] !== undefined && booleanFieldOrTrue(fields, name);
  const allOrNothing = (fields['allOrNothing'] ?? undefined) === undefined ? undefined : flag('allOrNothing');
  const shared = {
    tables,
    trustKeys: flag('trustKeys'),
    force: flag('force'),
    allOrNothing,
    confirmed: confirmedField(fields),
    omitsDigests: !booleanFieldOrTrue(fields, 'digests'),
    wording: flag('console') ? CONSOLE_WORDING : undefined,
  };
  if (shared.allOrNothing && shared.force) throw invalidRequest('"allOrNothing" cannot be combined with "force"');
  if (fields['entry'] !== undefined) {
    if (fields['at'] !== undefined || flag('missing')) {
      throw invalidRequest('"entry" cannot be combined with "at" or "missing"');
    }
    const flags = { isPreview: kind === 'compare', merge: flag('merge') };
    return { database, kind: 'revert', entry: integerField(fields, 'entry'), ...shared, ...flags };
  }
  if (flag('merge')) throw invalidRequest('"merge" requires "entry"');
  if (flag('missing') && tables === undefined) throw invalidRequest('"missing" requires "tables"');
  if (shared.allOrNothing && !flag('missing')) throw invalidRequest('"allOrNothing" requires "entry" or "missing"');
  return { database, kind, missing: flag('missing'), ...shared };
}

/** Parses the tables of the preview that the user has confirmed. Throws HttpFailure. */
function confirmedField(fields: JsonFields): TableDifference[] | undefined {
  if (fields['confirmed'] === undefined) return undefined;
  return listField(fields, 'confirmed').map(item => {
    const difference = requireObject(item, 'confirmed');
    for (const name of ['table', 'digest']) stringField(difference, name);
    return difference as unknown as TableDifference;
  });
}

/** Parses a restore point from the field `name`. Throws HttpFailure. */
function restorePointField(fields: JsonFields, name: string): RestorePointText {
  const at = fields[name];
  if (typeof at === 'number' && Number.isSafeInteger(at) && at >= 0) return at;
  if (typeof at !== 'string') {
    throw invalidRequest(`"${name}" must be a time such as "2026-12-24T09:30:00Z", or a log index`);
  }
  try {
    const point = parseRestorePoint(at, `"${name}"`, realClock.wallMs(), CLOCK_SKEW_MS);
    return typeof point === 'number' ? point : point.toISOString();
  } catch (error) {
    throw invalidRequest(messageOf(error));
  }
}
