export {
  fetchClusterIdAt,
  sendWitnessSync,
  fetchCommitIndex,
  fetchMembers,
  probeShrinking,
  fetchReport,
} from './dial.ts';
export { isNodeRunningAt, reportOf, surveyCluster, type SurveyReply } from './survey.ts';
export { clusterStatus, deriveStatus, openToMembersObstacle } from './status.ts';
export { writesText } from './write-availability.ts';
export type {
  ClusterFinding,
  ClusterStatus,
  MemberStatus,
  PermissionsStatus,
  ServerStatus,
  WitnessStatus,
} from './status-report.ts';
export type {
  ArchiveReport,
  EncryptionReport,
  Following,
  Lag,
  MemberReport,
  NodeMetrics,
  NodeReport,
  StorageMetrics,
  RoleOptions,
} from '../../protocol/report.ts';
export { parseNodeReport, REPLACE_AFTER_MS } from '../../protocol/report.ts';
export { pendingPromotion } from './roles.ts';
export { removeMember, type DamagedNode } from './removal.ts';
export { FeedRetentionNotifier } from './retain-notifier.ts';
