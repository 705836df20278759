/** The messages between an application and the thread of its node. */

import type { ClusterStatus, NodeMetrics } from '../../client/cluster/index.ts';
import type { KeysMessage, Logger, PeerKind, Protection, StreamMessage } from '../../base/host/index.ts';
import type { MessagePort } from '../../base/host/mailbox.ts';
import type { HttpOptions } from '../http/options.ts';
import type { ReplicaPosition } from '../../protocol/read-token.ts';
import type { PackedError } from '../../base/lib/packed-error.ts';
import type { NodeOptions } from '../options.ts';
import type { ReplicaEvent } from '../../core/replica/index.ts';
import type { NodeSelf, NodeState } from '../running-node.ts';

/** Options that are functions. They cannot be sent to another thread. */
type Functions = 'logger' | 'dial' | 'onFailure' | 'host';

/** The options that can have a credentials callback. */
export const STORES = ['archive', 'witness'] as const;
export type Store = (typeof STORES)[number];
type StoreKeysMessage = KeysMessage & { readonly store: Store };

/** The first message. */
export interface Start {
  readonly kind: 'start';
  readonly options: Omit<NodeOptions, Functions>;
  /** Which of the functions the application has set. */
  readonly has: { readonly logger: boolean; readonly dial: boolean; readonly keys: readonly Store[] };
  readonly shared: SharedFigures;
}

/** Numbers in shared memory, so that neither thread has to wait for the other. */
export interface SharedFigures {
  /** The values of `METRICS`, in that order. The node updates them regularly. */
  readonly metrics: Float64Array;
  /** The number of log lines that the application has processed. */
  readonly linesTaken: Int32Array;
}

/** The asynchronous methods and their results. */
export interface Calls {
  readonly handover: boolean;
  readonly status: ClusterStatus;
  readonly reach: ReplicaPosition;
}

export type ToNode =
  | Start
  | { readonly kind: 'call'; readonly call: number; readonly method: keyof Calls; readonly values: readonly number[] }
  /** Whether the application has clients that read the local replica. */
  | { readonly kind: 'readers'; readonly exist: boolean }
  | { readonly kind: 'close' }
  | { readonly kind: 'renew'; readonly protection: Protection; readonly answer: SharedArrayBuffer }
  | { readonly kind: 'renewHttp'; readonly http: HttpOptions; readonly answer: SharedArrayBuffer }
  /** The application has accepted a connection. */
  | { readonly kind: 'accepted'; readonly stream: number; readonly peer: string; readonly from: PeerKind }
  /** The application reads a database in its own thread. */
  | { readonly kind: 'share'; readonly database: string; readonly port: MessagePort }
  /** The answer to `dial`: a connection, or an error. */
  | { readonly kind: 'dialled'; readonly stream: number; readonly error: PackedError | undefined }
  | StoreKeysMessage
  | StreamMessage;

export interface LogLine {
  readonly kind: 'log';
  readonly level: keyof Logger;
  readonly fields: object;
  /** The field `error`, if that is an Error. */
  readonly error: PackedError | undefined;
  readonly message: string;
}

export type ToApplication =
  | { readonly kind: 'started'; readonly self: NodeSelf }
  | { readonly kind: 'state'; readonly state: NodeState }
  | { readonly kind: 'event'; readonly event: ReplicaEvent }
  | LogLine
  | { readonly kind: 'returned'; readonly call: number; readonly value: Calls[keyof Calls] }
  | { readonly kind: 'threw'; readonly call: number; readonly error: PackedError }
  /** The node stops by itself. */
  | { readonly kind: 'failed'; readonly error: PackedError }
  /** The node has stopped, or has not started. */
  | { readonly kind: 'ended'; readonly error: PackedError | undefined }
  | { readonly kind: 'dial'; readonly stream: number; readonly address: string }
  /** The time limit of a `dial` has passed. */
  | { readonly kind: 'hangUp'; readonly stream: number }
  | StoreKeysMessage
  | StreamMessage;

const NAMES: Readonly<Record<keyof NodeMetrics, true>> = {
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
export const METRICS = Object.keys(NAMES) as readonly (keyof NodeMetrics)[];
