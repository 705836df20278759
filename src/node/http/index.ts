export { HttpListener } from './listener.ts';
export type { HistoryCaller, HistoryReader } from './admin/point-in-time.ts';
export { HttpService, type HttpNode, type ProcessMetrics } from './service.ts';
