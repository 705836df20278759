export { HttpListener } from './listener.ts';
export type { HistoryReader } from './admin/point-in-time.ts';
export { HttpService, type HttpNode, type ProcessMetrics } from './service.ts';
