/**
 * Events that the client publishes through Node's `diagnostics_channel`. Subscribe with
 * `diagnostics_channel.subscribe('dqlite-node:client:query', listener)`. Without a listener they cost nothing.
 */

import { diagnosticsChannel, type DiagnosticsChannel } from '../../base/host/index.ts';

/** `dqlite-node:client:connect`: a connection attempt succeeded or failed. */
export interface ConnectEvent {
  readonly database: string;
  /** Undefined if no leader was found. */
  readonly server: string | undefined;
  readonly durationMs: number;
  readonly error?: unknown;
}

/** `dqlite-node:client:query`: a statement or a script has succeeded or failed. */
export interface QueryEvent {
  readonly database: string;
  readonly server: string;
  readonly sql: string;
  readonly durationMs: number;
  /** Rows received; 0 for a statement without rows. */
  readonly rowCount: number;
  readonly error?: unknown;
}

/**
 * `dqlite-node:client:transaction`: a transaction started by `transaction()` ended. Each retry publishes its own event.
 * A `batch` that is sent as one request publishes a query event instead.
 */
export interface TransactionEvent {
  readonly database: string;
  readonly outcome: 'committed' | 'rolled back' | 'unknown';
  readonly durationMs: number;
  readonly error?: unknown;
}

/** `dqlite-node:client:retry`: a call that had no effect is being retried. */
export interface RetryEvent {
  readonly database: string;
  readonly attempt: number;
  readonly delayMs: number;
  readonly error: unknown;
}

/** `dqlite-node:client:failover`: the leader changed. */
export interface FailoverEvent {
  readonly from: string;
  readonly to: string;
}

export const eventChannels: Readonly<
  Record<'connect' | 'query' | 'transaction' | 'retry' | 'failover', DiagnosticsChannel>
> = {
  connect: diagnosticsChannel('dqlite-node:client:connect'),
  query: diagnosticsChannel('dqlite-node:client:query'),
  transaction: diagnosticsChannel('dqlite-node:client:transaction'),
  retry: diagnosticsChannel('dqlite-node:client:retry'),
  failover: diagnosticsChannel('dqlite-node:client:failover'),
};
