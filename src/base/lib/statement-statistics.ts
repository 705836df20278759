/** Statement statistics, as a node reports them to clients, the command line and the console. */

import { patternError } from './name-pattern.ts';

/** Totals since `StatisticsReport.since`. */
export interface StatementTotals {
  /** Executions, including those that failed. */
  readonly calls: number;
  readonly errors: number;
  /** Optimistic transactions that were rolled back because this statement's result had changed. */
  readonly conflicts?: number;
  /** The time that SQLite spent on compiling and running. It excludes all waiting. */
  readonly executionMs: number;
  /** The time in the queue for the database's write lock. */
  readonly lockWaitMs: number;
  /** The time that responses waited for replication, or for the confirmation of leadership. */
  readonly commitWaitMs: number;
  readonly rowsReturned: number;
  /** Includes the changes of triggers and foreign key actions, and those that were later rolled back. */
  readonly rowsChanged: number;
  /** Steps from one row to the next in full scans of tables and indexes. */
  readonly fullScanSteps: number;
  /** Sorts that no index could replace. */
  readonly sorts: number;
  /** Rows inserted into automatic indexes, which SQLite builds for one execution. */
  readonly autoIndexRows: number;
}

export interface DatabaseStatistics extends StatementTotals {
  readonly database: string;
}

/** The totals of one normalized statement in one database. */
export interface StatementStatistics extends DatabaseStatistics {
  /** Identifies the statement and its database, or its `match` pattern. It is the same on every node. */
  readonly id: string;
  /** With `match`, the number of databases in the sum. `database` and `explanation` then refer to the one with the most execution time. */
  readonly databaseCount?: number;
  /** The statement without comments, and with `?` in place of each literal and parameter. */
  readonly sql: string;
  /** The 99th percentile of the execution time. It is at most 19 % too high. */
  readonly p99Ms: number;
  readonly maxMs: number;
  /** The query plan and index advice. Present only if the filter sets `explain`. */
  readonly explanation?: Explanation;
}

/** A row of EXPLAIN QUERY PLAN. */
export interface PlanStep {
  readonly id: number;
  /** 0 for a step at the top level. */
  readonly parent: number;
  readonly detail: string;
}

export interface IndexAdvice {
  /** A CREATE INDEX statement. The node never runs it on the database. */
  readonly sql: string;
  /** The plan that SQLite chose on a copy of the schema with all proposed indexes. */
  readonly plan: readonly PlanStep[];
}

export interface Explanation {
  /** The plan with the current schema. Empty if the statement has none. */
  readonly plan: readonly PlanStep[];
  readonly advice: readonly IndexAdvice[];
  /** Why the plan or the advice is missing, for example because a table was dropped. */
  readonly error?: string;
}

export type StatisticsOrder = keyof StatementTotals | 'totalMs' | 'meanMs' | 'p99Ms' | 'maxMs';

export interface StatisticsFilter {
  /** Only this database. */
  readonly database?: string | undefined;
  /** Sums each statement over the databases that match this pattern, such as `tenant-*`. */
  readonly match?: string | undefined;
  /** Only the statement with this `id`. */
  readonly id?: string | undefined;
  /** The metric to sort by, in descending order. The default is `executionMs`. `totalMs` also includes lock and commit waits. */
  readonly sort?: StatisticsOrder | undefined;
  /** The maximum number of statements. The default is 50. */
  readonly limit?: number | undefined;
  /** Adds the query plan and index advice to each statement. `limit` can then be at most 50. */
  readonly explain?: boolean | undefined;
}

/** An online index build that is running or waiting. */
export interface IndexBuildActivity {
  readonly database: string;
  /** The beginning of its CREATE INDEX statements. */
  readonly sql: string;
  /** `staging` and `checking` alternate until the build has caught up with the writers. */
  readonly phase: 'waiting' | 'building' | 'staging' | 'checking';
  readonly runsForMs: number;
  /** How much of the indexes is replicated. */
  readonly stagedBytes: number;
  /** The size of the indexes, or 0 until they are built. */
  readonly totalBytes: number;
}

export interface StatisticsReport {
  /** The address of the node that ran the statements. */
  readonly node: string;
  /** When the node started counting, in ISO 8601 format. */
  readonly since: string;
  /** The filter's pattern, if the statements are sums. */
  readonly match?: string;
  readonly statements: readonly StatementStatistics[];
  /** All databases that match the filter and have run a statement, including statements that were evicted. */
  readonly databases: readonly DatabaseStatistics[];
  /** How many statements of these databases were evicted to limit memory. */
  readonly evicted: number;
  /** The online index builds in these databases, if there are any. */
  readonly indexBuilds?: readonly IndexBuildActivity[];
}

export const DEFAULT_STATEMENT_LIMIT = 50;
export const MAX_STATEMENTS = 1000;
export const MAX_EXPLAINED_STATEMENTS = 50;

const SORT_ORDERS: readonly StatisticsOrder[] = [
  ...(['executionMs', 'totalMs', 'meanMs', 'p99Ms', 'maxMs', 'lockWaitMs', 'commitWaitMs'] as const),
  ...([
    'calls',
    'errors',
    'conflicts',
    'rowsReturned',
    'rowsChanged',
    'fullScanSteps',
    'sorts',
    'autoIndexRows',
  ] as const),
];

/** Returns why a filter from a caller or a client is invalid, or undefined. */
export function statisticsFilterError({
  database,
  match,
  id,
  sort = 'executionMs',
  limit = DEFAULT_STATEMENT_LIMIT,
  explain = false,
}: { readonly [Name in keyof StatisticsFilter]: unknown }): string | undefined {
  if (database !== undefined && (typeof database !== 'string' || database === '')) return 'database must be a name';
  if (match !== undefined) {
    const error = database === undefined ? patternError(match) : 'database and match cannot be combined';
    if (error !== undefined) return error;
  }
  if (id !== undefined && typeof id !== 'string') return 'id must be a string';
  if (!SORT_ORDERS.some(order => order === sort)) return `sort must be one of ${SORT_ORDERS.join(', ')}`;
  if (typeof explain !== 'boolean') return 'explain must be true or false';
  const max = explain ? MAX_EXPLAINED_STATEMENTS : MAX_STATEMENTS;
  if (typeof limit === 'number' && Number.isInteger(limit) && limit >= 0 && limit <= max) return undefined;
  return `limit must be an integer from 0 to ${max}${explain ? ' with explain' : ''}`;
}
