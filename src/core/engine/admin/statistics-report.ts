/** Reports the statistics of the databases that a client may read. */

import { decodeUtf8, encodeUtf8, ByteWriter } from '../../../base/lib/bytes.ts';
import { fingerprint } from '../../../base/lib/fingerprint.ts';
import { nameMatcher } from '../../../base/lib/name-pattern.ts';
import {
  DEFAULT_STATEMENT_LIMIT,
  type Explanation,
  type StatementStatistics,
  type StatisticsFilter,
  type StatisticsOrder,
  type StatisticsReport,
} from '../../../base/lib/statement-statistics.ts';
import { TRUNCATED_SUFFIX } from '../../../base/sql/normalize.ts';
import { SqlError } from '../../sqlite/index.ts';
import { DatabaseImage } from '../database/database-image.ts';
import type { Engine } from '../engine.ts';
import { isSystemDatabase } from '../settings/permissions.ts';
import type { ReadJob } from '../runners/read-messages.ts';
import { bytesToKey, keyToBytes } from '../text/sql-text.ts';
import { NOT_COMPILED_SUFFIX } from '../statistics/normalize.ts';
import type { ScanEvidence } from '../statistics/index-advice.ts';
import { Totals, type DatabaseEntries, type StatisticsEntry } from '../statistics/store.ts';
import { sumStatements, type StatementSum } from '../statistics/sums.ts';

const EXPLAINABLE_SQL = /^(?:select|with|values|insert|replace|update|delete)\b/i;
/** The time budget of one report. After it, the remaining statements are not explained. */
const REPORT_BUDGET_MS = 10_000;
/** A statement that needs more instructions than these reads many rows that it neither returns nor changes. */
const USUAL_INSTRUCTIONS = { perCall: 1000, perRow: 100 };

/** Builds the statistics report. `node` is this node's address. Rejects with SqlError if the client may not read `filter.database`. */
export async function reportStatistics(
  engine: Engine,
  user: string,
  filter: StatisticsFilter,
  node: string,
): Promise<StatisticsReport> {
  const { id, match, sort = 'executionMs', limit = DEFAULT_STATEMENT_LIMIT } = filter;
  const matches = match === undefined ? undefined : nameMatcher(match);
  const readable = readableDatabases(engine, user, filter.database).filter(({ key }) => matches?.(textOf(key)) ?? true);
  const databases = readable.map(({ key, entries, evictedTotals }) => {
    const totals = evictedTotals === undefined ? new Totals() : new Totals().add(evictedTotals);
    for (const entry of entries.values()) totals.add(entry);
    return Object.assign({ database: textOf(key) }, totals);
  });
  databases.sort((a, b) => b.executionMs - a.executionMs);
  const listed = limit === 0 ? [] : readable;
  const sums =
    match === undefined
      ? listed.flatMap(({ entries }) => Array.from(entries.values(), entry => ({ entry })))
      : sumStatements(listed);
  const ranked = sums
    .filter(({ entry }) => id === undefined || idOf(entry, match) === id)
    .map(sum => ({ sum, value: sortValueOf(sum.entry, sort) }))
    .toSorted((a, b) => b.value - a.value)
    .slice(0, limit)
    .map(({ sum }) => ({
      key: sum.entry.database.key,
      statement: describe(sum, match),
      evidence: evidenceOf(sum.entry),
    }));
  const since = new Date(engine.statistics.sinceMs).toISOString();
  const evicted = readable.reduce((sum, { evictedCount }) => sum + evictedCount, 0);
  const statements: StatementStatistics[] = [];
  const endMs = engine.clock.monotonicMs() + REPORT_BUDGET_MS;
  for (const { key, statement, evidence } of ranked) {
    if (filter.explain !== true) statements.push(statement);
    else
      statements.push({
        ...statement,
        explanation: await explanationOf(engine, user, key, endMs, statement.sql, evidence),
      });
  }
  const indexBuilds = (engine.indexBuilds?.active ?? [])
    .filter(({ databaseKey }) => engine.permissions.refusal(user, databaseKey, 'read') === undefined)
    .map(({ activity }) => activity)
    .filter(({ database }) => database === (filter.database ?? database) && (matches?.(database) ?? true));
  const report = { node, since, ...(match === undefined ? {} : { match }), statements, databases, evicted };
  return indexBuilds.length === 0 ? report : { ...report, indexBuilds };
}

function readableDatabases(
  { statistics, permissions }: Engine,
  user: string,
  name: string | undefined,
): DatabaseEntries[] {
  if (name === undefined) {
    const all = [...statistics.databases.values()];
    return all.filter(({ key }) => !isSystemDatabase(key) && permissions.refusal(user, key, 'read') === undefined);
  }
  const key = bytesToKey(encodeUtf8(name));
  permissions.check(user, key, 'read');
  const database = statistics.databases.get(key);
  return database === undefined ? [] : [database];
}

const textOf = (bytes: string): string => decodeUtf8(keyToBytes(bytes));

function sortValueOf(entry: StatisticsEntry, order: StatisticsOrder): number {
  if (order === 'totalMs') return entry.executionMs + entry.lockWaitMs + entry.commitWaitMs;
  return order === 'meanMs' ? entry.executionMs / entry.calls : entry[order];
}

function idOf({ database, sharedText }: StatisticsEntry, match: string | undefined): string {
  const scope = match === undefined ? database.key : bytesToKey(encodeUtf8(match));
  sharedText!.digest ??= fingerprint(keyToBytes(sharedText!.text));
  const [, ...halves] = fingerprint(keyToBytes(`${sharedText!.digest} ${scope}`)).split(' ');
  return halves.map(half => Number(half).toString(16).padStart(8, '0')).join('');
}

function describe({ entry, ...count }: StatementSum, match: string | undefined): StatementStatistics {
  const { database, sharedText, p99Ms, maxMs } = entry;
  const names = { id: idOf(entry, match), database: textOf(database.key), sql: textOf(sharedText!.text) };
  return Object.assign({ ...names, ...count }, new Totals().add(entry), { p99Ms, maxMs });
}

function evidenceOf(entry: StatisticsEntry): ScanEvidence {
  const { calls, errors, fullScanSteps, sorts, autoIndexRows, instructions } = entry;
  const rows = entry.rowsReturned + entry.rowsChanged;
  return {
    mayScan: fullScanSteps + sorts + autoIndexRows + errors > 0,
    readsManyRows: instructions > USUAL_INSTRUCTIONS.perCall * calls + USUAL_INSTRUCTIONS.perRow * rows,
    yieldRatio: fullScanSteps > 0 && errors === 0 ? rows / fullScanSteps : undefined,
  };
}

/** Finds a statement's query plan and index advice on a runner, because planning and sampling can take seconds. */
async function explanationOf(
  engine: Engine,
  user: string,
  key: string,
  endMs: number,
  sql: string,
  explains: ScanEvidence,
): Promise<Explanation> {
  const missing = (error: string): Explanation => ({ plan: [], advice: [], error });
  if (!EXPLAINABLE_SQL.test(sql)) return { plan: [], advice: [] };
  if (sql.endsWith(TRUNCATED_SUFFIX)) return missing('the statement is too long');
  if (sql.endsWith(NOT_COMPILED_SUFFIX)) return missing('the statement failed before it was compiled');
  if (engine.clock.monotonicMs() > endMs)
    return missing('the time for this request is used up: ask for fewer statements');
  const { readRunners, permissions, catalog } = engine;
  if (readRunners?.isAvailable !== true) return missing('this node cannot start worker threads');
  const text = { sql: encodeUtf8(sql), key: '', strictNames: true };
  const job: ReadJob = { ...text, parameters: undefined, form: undefined, storedValues: true, wallMs: 0, explains };
  try {
    permissions.check(user, key, 'read');
    const database = catalog.find(key);
    if (database === undefined) return missing('the database does not exist');
    const read = readRunners.start(job, new DatabaseImage(database));
    try {
      await new Promise<void>(resolve => read.whenCanFill(resolve));
      const json = new ByteWriter();
      if (!read.fill(json)) return missing('the node is shutting down');
      return JSON.parse(decodeUtf8(json.written())) as Explanation;
    } finally {
      read.close();
    }
  } catch (error) {
    if (!(error instanceof SqlError)) throw error;
    return missing(error.message);
  }
}
