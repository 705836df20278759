/** The calls between an application and the thread of its node. */

import type { MonitoredTask, Logger, PeerKind, S3Keys } from '../../base/host/index.ts';
import type { PackedError } from '../../base/lib/packed-error.ts';
import type { NodeMetrics } from '../../client/cluster/index.ts';
import type { ReplicaEvent } from '../../core/replica/index.ts';
import type { NodeOptions } from '../options.ts';
import type { NodeIdAndAddresses, NodeState, RunningNode } from '../running-node.ts';

/** Options that are functions. They cannot be sent to another thread. */
type FunctionOptions = 'logger' | 'dial' | 'onFailure' | 'host';

/** The options that can contain an S3 credentials callback. */
export const STORE_OPTION_NAMES = ['archive', 'witness'] as const;
export type StoreOptionName = (typeof STORE_OPTION_NAMES)[number];

export interface NodeThreadData {
  readonly options: Omit<NodeOptions, FunctionOptions>;
  /** Which function options the application has set. The functions themselves stay in the application's thread. */
  readonly has: { readonly logger: boolean; readonly dial: boolean; readonly keys: readonly StoreOptionName[] };
  readonly shared: SharedMetrics;
}

/** Numbers in shared memory, so that neither thread has to wait for the other. */
export interface SharedMetrics {
  /** The values of `METRIC_ORDER`, in that order. The node updates them regularly. */
  readonly metrics: Float64Array;
  /** The number of log lines that the application has processed. */
  readonly logLinesProcessed: Int32Array;
}

/** The methods that the application calls on the node's thread. */
export interface NodeMethods extends Pick<
  RunningNode,
  'handover' | 'status' | 'reach' | 'readEvidence' | 'renew' | 'renewHttp' | 'share'
> {
  start(start: NodeThreadData): Promise<NodeIdAndAddresses>;
  /** Never rejects. `stopped` reports the outcome. */
  close(): Promise<void>;
  /** Starts a task whose attempts run in the application's thread. */
  repeat(id: number, task: MonitoredTask): void;
  /** Sets whether the application has clients that read the local replica. */
  setHasReaders(hasReaders: boolean): void;
  /** Passes on a connection that the application has accepted. */
  accepted(stream: number, peer: string, from: PeerKind): void;
  /** Reports the outcome of `dial`. Sending it as a call instead of a reply ensures that it is handled before any stream data. */
  dialed(stream: number, error: PackedError | undefined): void;
}

export interface LogLine {
  readonly level: keyof Logger;
  readonly fields: object;
  /** The log field `error`, if it is an Error. */
  readonly error: PackedError | undefined;
  readonly message: string;
}

/** The methods that the node calls on the application's thread. */
export interface ApplicationMethods {
  setState(state: NodeState): void;
  emit(event: ReplicaEvent): void;
  log(line: LogLine): void;
  /** Reports that the node is stopping because of an error. */
  failed(error: PackedError): void;
  stopped(error: PackedError | undefined): void;
  dial(stream: number, address: string): void;
  /** Cancels a `dial` that has timed out. */
  abortDial(stream: number): void;
  /** Runs one attempt of a task that was passed to `repeat`. */
  attempt(id: number): Promise<void>;
  keys(store: StoreOptionName): Promise<S3Keys>;
}

const METRIC_NAMES: Readonly<Record<keyof NodeMetrics, true>> = {
  connections: true,
  databases: true,
  databaseBytes: true,
  term: true,
  lastIndex: true,
  commitIndex: true,
  appliedIndex: true,
  pageBytes: true,
  pageBytesHeld: true,
  sqliteHeapBytes: true,
  sqliteConnections: true,
  tempBytes: true,
  deltaSavedBytes: true,
  deltaMismatches: true,
  cacheHits: true,
  cacheMisses: true,
  pageFileBytes: true,
  diskBytes: true,
  diskFreeBytes: true,
};
export const METRIC_ORDER = Object.keys(METRIC_NAMES) as readonly (keyof NodeMetrics)[];
