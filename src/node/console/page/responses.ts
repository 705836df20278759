/** The node's responses as the page receives them. The types come from the code that produces them. */

import type { ClusterStatus } from '../../../client/cluster/status-report.ts';

export type {
  DatabaseStatistics,
  Explanation,
  PlanStep,
  StatementStatistics,
  StatisticsReport,
} from '../../../base/lib/statement-statistics.ts';
export type { Activity, ClientActivity } from '../../../core/engine/admin/activity.ts';
export type { ListedDatabase } from '../../../core/engine/admin/database-list.ts';
export type { ApplicationStatus } from '../../../protocol/lease/index.ts';
export type * from '../../../recovery/point-in-time/results.ts';
export type { TableDifference } from '../../../recovery/undo/difference.ts';
export type { HelpfulOption } from '../../../recovery/undo/wording.ts';
export type { CsvExport, FirstRows, JsonValue } from '../../../recovery/restore/first-rows.ts';
export type { ClientAccess } from '../../http/admin/routes.ts';
export type { MetricRows } from '../../report/history.ts';
export type { LoggedEvent } from '../../report/journal.ts';
export type { QueryResponse, RowsLine } from '../../http/plain/responses.ts';

/** JSON has strings in place of bigints. */
type Json<T> = T extends bigint ? string : T extends object ? { [Key in keyof T]: Json<T[Key]> } : T;

export type Status = Json<ClusterStatus>;
export type Member = Status['members'][number];
