export { HttpListener } from './listener.ts';
export type { PastReader } from './admin/point-in-time.ts';
export type { ProcessFigures } from './admin/process.ts';
export { HttpService, type HttpNode } from './service.ts';
export type { ReplicaState } from './follower-reads.ts';
