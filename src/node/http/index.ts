export { HttpListener } from './listener.ts';
export type { HistoryReader } from './admin/point-in-time.ts';
export type { ProcessMetrics } from './admin/process.ts';
export { HttpService, type HttpNode } from './service.ts';
export type { ReplicaState } from './follower-reads.ts';
