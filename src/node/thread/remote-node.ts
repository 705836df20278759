/**
 * A proxy for a node that runs in a worker thread (`node-thread.ts`). Synchronous methods answer from cached state and shared
 * memory, so the application never waits for a busy node. Only `renew` and `renewHttp` block, because they must throw
 * synchronously. The node never waits for the application.
 */

import {
  ChannelNet,
  removeExitedThreadLock,
  StreamForwarder,
  nodejsHost,
  NodejsThreads,
  prepareStream,
  streamPair,
  splitKeySource,
  Rpc,
  loadCredentials,
  type MonitoredTask,
  type ByteStream,
  type PeerKind,
  type Protection,
  type S3KeySource,
  type Thread,
  type RpcMessage,
  type StreamMessage,
  type WaitCheck,
} from '../../base/host/index.ts';
import type { MessagePort } from '../../base/host/mailbox.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { packError, unpackError } from '../../base/lib/packed-error.ts';
import type { ClusterStatus, NodeMetrics } from '../../client/cluster/index.ts';
import type { ReplicaEvent } from '../../core/replica/index.ts';
import type { ReplicaPosition } from '../../protocol/read-token.ts';
import type { HttpOptions } from '../http/options.ts';
import type { NodeOptions } from '../options.ts';
import { EventStream } from '../report/event-stream.ts';
import type { NodeIdAndAddresses, NodeState, RunningNode } from '../running-node.ts';
import { METRIC_ORDER, STORE_OPTION_NAMES } from './messages.ts';
import type { SharedMetrics, StoreOptionName, NodeMethods, ApplicationMethods } from './messages.ts';

/** How long `renew` and `renewHttp` may block the application. */
const BLOCKING_CALL_TIMEOUT_MS = 10_000;

export class RemoteNode implements RunningNode {
  // `self` and `state` are set before `start` resolves.
  self!: NodeIdAndAddresses;
  state!: NodeState;
  readonly #options: NodeOptions;
  readonly #thread: Thread;
  readonly #rpc: Rpc<NodeMethods>;
  readonly #s3KeySources = new Map<StoreOptionName, S3KeySource>();
  readonly #shared: SharedMetrics = {
    metrics: new Float64Array(new SharedArrayBuffer(METRIC_ORDER.length * 8)),
    logLinesProcessed: new Int32Array(new SharedArrayBuffer(4)),
  };
  readonly #events = new EventStream<ReplicaEvent>();
  readonly #streams = new Map<number, StreamForwarder>();
  readonly #net = new ChannelNet(address => this.#dialNode(address), nodejsHost().clock);
  /** The abort controllers of the pending `dial` calls, keyed by stream id. */
  readonly #dials = new Map<number, AbortController>();
  /** The functions that were passed to `repeat`. The position is the task's id. */
  readonly #repeated: (() => Promise<void>)[] = [];
  #localReaderCount = 0;
  #lastStreamId = 0;
  #hasStarted = false;
  #keepsIdleProcess = true;
  #isClosing = false;
  /** Set once the node has stopped. `error` is the reason, or undefined after a clean stop. */
  #stopResult: { readonly error: unknown } | undefined = undefined;
  #hasEnded = false;
  readonly #ended: Promise<void>;
  #settleEnded: (error: unknown) => void = () => {};

  /** Starts a node in a new thread. Rejects like `Node.start`. */
  static async start(options: NodeOptions): Promise<RemoteNode> {
    const node = new RemoteNode(options);
    await node.#start();
    return node;
  }

  private constructor(options: NodeOptions) {
    this.#options = options;
    this.#ended = new Promise((resolve, reject) => {
      this.#settleEnded = error => (error === undefined ? resolve() : reject(error));
    });
    // Avoid an unhandled rejection if the application never calls `close`.
    this.#ended.catch(() => {});
    this.#thread = new NodejsThreads().start(
      { module: new URL('./node-thread.js', import.meta.url).href, keepsProcess: true },
      {
        received: message => this.#receive(message as RpcMessage | StreamMessage),
        ended: error => void this.#onThreadExit(error),
      },
    );
    this.#rpc = new Rpc(this.#thread);
    this.#rpc.serve(this.#methods);
  }

  async #start(): Promise<void> {
    const { logger, dial, onFailure: _onFailure, host: _host, ...plain } = this.#options;
    for (const store of STORE_OPTION_NAMES) {
      const location = plain[store];
      const [rest, keys] = typeof location === 'object' ? splitKeySource(location) : [location];
      plain[store] = rest;
      if (keys !== undefined) this.#s3KeySources.set(store, keys);
    }
    const has = { logger: logger !== undefined, dial: dial !== undefined, keys: [...this.#s3KeySources.keys()] };
    try {
      this.self = await this.#rpc.call('start', { options: plain, has, shared: this.#shared });
      this.#hasStarted = true;
    } catch (error) {
      this.#stopThread(error);
      await this.#ended.catch(() => {});
      if ((error as Error).name !== 'DataCloneError') throw error;
      const message = `an option cannot be sent to the node's thread: ${messageOf(error)}`;
      throw new DqliteError('USAGE', message, { cause: error });
    }
  }

  events(): AsyncIterableIterator<ReplicaEvent> {
    return this.#events.listen();
  }

  metrics(): NodeMetrics {
    return Object.fromEntries(METRIC_ORDER.map((name, i) => [name, this.#shared.metrics[i]])) as unknown as NodeMetrics;
  }

  async handover(): Promise<boolean> {
    return this.#keepProcessDuring(this.#liveRpc.call('handover'));
  }

  async status(): Promise<ClusterStatus> {
    return this.#keepProcessDuring(this.#liveRpc.call('status'));
  }

  renew(protection: Protection): void {
    this.#liveRpc.callSync(checkTimeout, 'renew', protection);
  }

  renewHttp(http: HttpOptions): void {
    this.#liveRpc.callSync(checkTimeout, 'renewHttp', http);
  }

  repeat(task: MonitoredTask, work: () => Promise<void>): void {
    if (!this.#hasEnded) this.#rpc.send('repeat', this.#repeated.length, task);
    this.#repeated.push(work);
  }

  accept(stream: ByteStream, head: Uint8Array, from: PeerKind): void {
    if (this.#hasEnded) {
      stream.destroy();
      return;
    }
    const id = ++this.#lastStreamId;
    this.#rpc.send('accepted', id, prepareStream(stream), from);
    // The application may still use the memory of `head`, so send a copy.
    this.#forwardStream(id, stream).forward(new Uint8Array(head));
  }

  connect(timeoutMs: number): ReturnType<RunningNode['connect']> {
    return this.#net.connect(this.self.address, timeoutMs);
  }

  async #dialNode(address: string): Promise<ByteStream> {
    const [ours, theirs] = streamPair(address);
    this.accept(theirs, new Uint8Array(), 'member');
    return ours;
  }

  share(database: string, port: MessagePort): void {
    if (this.#hasEnded) port.close();
    else this.#rpc.send('share', database, port);
  }

  async reach(index: number, timeoutMs: number): Promise<ReplicaPosition> {
    return this.#keepProcessDuring(this.#liveRpc.call('reach', index, timeoutMs));
  }

  /** Shared memory would be faster, but a killed thread releases its directory's lock without withdrawing the value. */
  async readEvidence(): ReturnType<RunningNode['readEvidence']> {
    return this.#keepProcessDuring(this.#liveRpc.call('readEvidence'));
  }

  addLocalReader(): () => void {
    const count = (change: number): void => {
      this.#localReaderCount += change;
      if (!this.#hasEnded) this.#rpc.send('setHasReaders', this.#localReaderCount > 0);
    };
    count(1);
    return () => count(-1);
  }

  /** Not supported. Only the synchronous driver pins versions, and it runs its node without this proxy. */
  pinVersion(): undefined {}

  /** From now on, the node keeps the process alive only while this thread has a connection to it, or waits for it. */
  unref(): void {
    this.#keepsIdleProcess = false;
    this.#updateKeepsProcess();
  }

  #updateKeepsProcess(): void {
    const isInUse = this.#isClosing || this.#streams.size > 0 || this.#rpc.pendingCount > 0;
    if (!this.#keepsIdleProcess) this.#thread.setKeepsProcess!(isInUse);
  }

  #keepProcessDuring<T>(call: Promise<T>): Promise<T> {
    this.#updateKeepsProcess();
    return call.finally(() => this.#updateKeepsProcess());
  }

  close(): Promise<void> {
    this.#isClosing = true;
    this.#updateKeepsProcess();
    this.#rpc.send('close');
    return this.#ended;
  }

  /** Like `close`, for a process that is exiting. Throws what `check` throws. */
  closeAndBlock(check: WaitCheck): void {
    if (this.#stopResult === undefined) this.#rpc.callSync(check, 'close');
  }

  /** The RPC channel to the node. Throws DqliteError CLOSED if the node has stopped. */
  get #liveRpc(): Rpc<NodeMethods> {
    if (this.#hasEnded) throw stoppedError();
    return this.#rpc;
  }

  #receive(message: RpcMessage | StreamMessage): void {
    if ('stream' in message) this.#streams.get(message.stream)?.received(message);
    else this.#rpc.receive(message);
  }

  readonly #methods: ApplicationMethods = {
    setState: state => void (this.state = state),
    emit: event => this.#events.emit(event),
    log: ({ level, fields, error, message }) => {
      Atomics.add(this.#shared.logLinesProcessed, 0, 1);
      this.#options.logger?.[level](error === undefined ? fields : { ...fields, error: unpackError(error) }, message);
    },
    failed: error => this.#options.onFailure?.(unpackError(error)),
    stopped: error => this.#stopThread(error && unpackError(error)),
    dial: (stream, address) => void this.#dial(stream, address),
    abortDial: stream => this.#dials.get(stream)?.abort(),
    attempt: id => this.#repeated[id]!(),
    keys: store => loadCredentials(this.#s3KeySources.get(store)!),
  };

  #stopThread(error: unknown): void {
    this.#stopResult = { error };
    this.#isClosing = true;
    this.#thread.stop();
  }

  async #dial(id: number, address: string): Promise<void> {
    const controller = new AbortController();
    this.#dials.set(id, controller);
    try {
      const stream = await this.#options.dial!(address, controller.signal);
      if (this.#hasEnded) return void stream.destroy();
      if (stream.destroyed) throw new Error('dial() returned a stream that is already closed');
      prepareStream(stream);
      this.#rpc.send('dialed', id, undefined);
      this.#forwardStream(id, stream);
    } catch (error) {
      this.#rpc.send('dialed', id, packError(error));
    } finally {
      this.#dials.delete(id);
    }
  }

  #forwardStream(id: number, stream: ByteStream): StreamForwarder {
    const lent = new StreamForwarder(id, stream, this.#thread, () => {
      this.#streams.delete(id);
      this.#updateKeepsProcess();
    });
    this.#streams.set(id, lent);
    this.#updateKeepsProcess();
    return lent;
  }

  /** Called when the thread has exited, whether after a normal stop or unexpectedly. */
  async #onThreadExit(failure: Error | undefined): Promise<void> {
    this.#hasEnded = true;
    for (const stream of this.#streams.values()) stream.destroy();
    for (const controller of this.#dials.values()) controller.abort();
    const isExpected = this.#stopResult !== undefined;
    const { error } = (this.#stopResult ??= { error: exitError(failure) });
    // Ignore errors. If the directory lock cannot be released, the next start of the node reports why.
    if (!isExpected) await removeExitedThreadLock(this.#options.directory, this.#thread.id).catch(() => {});
    this.#events.end();
    this.#rpc.rejectAll(error ?? stoppedError());
    this.#settleEnded(error);
    if (this.#hasStarted && !isExpected) {
      this.#options.logger?.fatal({ error }, 'the node has stopped');
      this.#options.onFailure?.(error);
    }
  }
}

function checkTimeout(waitedMs: number): void {
  if (waitedMs < BLOCKING_CALL_TIMEOUT_MS) return;
  throw new DqliteError('TIMEOUT', `the node did not respond within ${BLOCKING_CALL_TIMEOUT_MS / 1000} s`, {
    hint: 'the node is busy with a long-running statement: try again',
  });
}

const stoppedError = (): DqliteError => new DqliteError('CLOSED', 'the node has stopped');

/** Returns the error to report for a thread that exited without sending `stopped`. */
function exitError(failure: Error | undefined): Error {
  if (failure === undefined) return new DqliteError('CLOSED', "the node's thread was terminated");
  if ((failure as NodeJS.ErrnoException).code !== 'ERR_WORKER_OUT_OF_MEMORY') return failure;
  return new DqliteError('LIMIT', 'the node has stopped: its thread exceeded the V8 heap limit', {
    cause: failure,
    hint: 'start Node.js with a larger --max-old-space-size',
  });
}
