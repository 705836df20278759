/** Publishes events and traces through Node's `diagnostics_channel`. They cost nothing while there is no subscriber. */

import * as diagnostics from 'node:diagnostics_channel';

export interface DiagnosticsChannel {
  readonly hasSubscribers: boolean;
  publish(message: unknown): void;
}

export function diagnosticsChannel(name: string): DiagnosticsChannel {
  return diagnostics.channel(name);
}

export interface TracingChannel {
  readonly hasSubscribers: boolean;
  /** Runs `work`, and publishes its start, end and error to subscribers, all with the same context object. */
  tracePromise(work: () => Promise<void>, context: object): Promise<void>;
}

export function tracingChannel(name: string): TracingChannel {
  return diagnostics.tracingChannel(name);
}

/** An internal channel, through which this package's tests notice a node that fails without an `onFailure` callback. */
export const UNHANDLED_FAILURE_CHANNEL = 'dqlite-node:internal:unhandled-failure';

export function publishUnhandledFailure(error: unknown): void {
  diagnostics.channel(UNHANDLED_FAILURE_CHANNEL).publish(error);
}
