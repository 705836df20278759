/**
 * Represents a node that runs in its own thread (`node-thread.ts`). Synchronous methods answer from the node's last
 * messages and from shared memory, so that the application does not wait for a busy node. Only `renew` and `renewHttp`
 * wait, because they throw. The node never waits for the application.
 */

import {
  answerKeys,
  ChannelNet,
  freeLock,
  LentStream,
  nodeHost,
  NodeThreads,
  prepareStream,
  streamPair,
  withoutKeySource,
  type ByteStream,
  type PeerKind,
  type Protection,
  type S3KeySource,
  type Thread,
} from '../../base/host/index.ts';
import type { MessagePort } from '../../base/host/mailbox.ts';
import type { ClusterStatus, NodeMetrics } from '../../client/cluster/index.ts';
import type { HttpOptions } from '../http/options.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { packError, unpackError } from '../../base/lib/packed-error.ts';
import { EventStream } from '../report/event-stream.ts';
import type { NodeOptions } from '../options.ts';
import type { ReplicaEvent } from '../../core/replica/index.ts';
import type { NodeSelf, NodeState, RunningNode } from '../running-node.ts';
import { ask } from './answer.ts';
import {
  METRICS,
  STORES,
  type Calls,
  type SharedFigures,
  type ToApplication,
  type ToNode,
  type Store,
} from './messages.ts';

interface Call {
  readonly resolve: (value: never) => void;
  readonly reject: (error: unknown) => void;
}

export class RemoteNode implements RunningNode {
  // Both are set before `start` resolves.
  self!: NodeSelf;
  state!: NodeState;
  readonly #options: NodeOptions;
  readonly #thread: Thread;
  readonly #keys = new Map<Store, S3KeySource>();
  readonly #shared: SharedFigures = {
    metrics: new Float64Array(new SharedArrayBuffer(METRICS.length * 8)),
    linesTaken: new Int32Array(new SharedArrayBuffer(4)),
  };
  readonly #events = new EventStream<ReplicaEvent>();
  readonly #streams = new Map<number, LentStream>();
  readonly #net = new ChannelNet(address => this.#dialNode(address), nodeHost().clock);
  /** For each connection that is being opened, the controller that aborts at its time limit. */
  readonly #dialling = new Map<number, AbortController>();
  readonly #calls = new Map<number, Call>();
  #lastCall = 0;
  #readers = 0;
  #lastStream = 0;
  /** Reports the result of the start; undefined after it. */
  #starting: ((error: unknown) => void) | undefined;
  /** The node's final message, with the reason why it stopped. */
  #farewell: { readonly error: unknown } | undefined = undefined;
  #hasEnded = false;
  readonly #ended: Promise<void>;
  #end: (error: unknown) => void = () => {};

  /** Starts a node in a new thread. Rejects like `Node.start`. */
  static async start(options: NodeOptions): Promise<RemoteNode> {
    let node: RemoteNode | undefined;
    await new Promise<void>((resolve, reject) => {
      node = new RemoteNode(options, error => (error === undefined ? resolve() : reject(error)));
    });
    return node!;
  }

  private constructor(options: NodeOptions, started: (error: unknown) => void) {
    this.#options = options;
    this.#starting = started;
    this.#ended = new Promise((resolve, reject) => {
      this.#end = error => (error === undefined ? resolve() : reject(error));
    });
    // Without a call of `close`, nobody waits for this.
    this.#ended.catch(() => {});
    this.#thread = new NodeThreads().start(
      { module: new URL('./node-thread.js', import.meta.url).href, keepsProcess: true },
      {
        received: message => this.#received(message as ToApplication),
        ended: error => void this.#threadEnded(error),
      },
    );
    const { logger, dial, onFailure: _onFailure, host: _host, ...plain } = options;
    for (const store of STORES) {
      const place = plain[store];
      const [rest, keys] = typeof place === 'object' ? withoutKeySource(place) : [place];
      plain[store] = rest;
      if (keys !== undefined) this.#keys.set(store, keys);
    }
    const has = { logger: logger !== undefined, dial: dial !== undefined, keys: [...this.#keys.keys()] };
    try {
      this.#post({ kind: 'start', options: plain, has, shared: this.#shared });
    } catch (error) {
      this.#thread.stop();
      throw new DqliteError('USAGE', `an option cannot be sent to the node's thread: ${messageOf(error)}`, {
        cause: error,
      });
    }
  }

  events(): AsyncIterableIterator<ReplicaEvent> {
    return this.#events.listen();
  }

  metrics(): NodeMetrics {
    return Object.fromEntries(METRICS.map((name, i) => [name, this.#shared.metrics[i]])) as unknown as NodeMetrics;
  }

  handover(): Promise<boolean> {
    return this.#call('handover');
  }

  status(): Promise<ClusterStatus> {
    return this.#call('status');
  }

  renew(protection: Protection): void {
    this.#ask(answer => this.#post({ kind: 'renew', protection, answer }));
  }

  renewHttp(http: HttpOptions): void {
    this.#ask(answer => this.#post({ kind: 'renewHttp', http, answer }));
  }

  accept(stream: ByteStream, head: Uint8Array, from: PeerKind): void {
    if (this.#hasEnded) {
      stream.destroy();
      return;
    }
    const id = ++this.#lastStream;
    this.#post({ kind: 'accepted', stream: id, peer: prepareStream(stream), from });
    // The application may still use the memory of `head`, so send a copy.
    this.#lend(id, stream).forward(new Uint8Array(head));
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
    else this.#thread.post({ kind: 'share', database, port } satisfies ToNode, [port]);
  }

  reach(index: number, timeoutMs: number): Promise<Calls['reach']> {
    return this.#call('reach', index, timeoutMs);
  }

  addReader(): () => void {
    const count = (change: number): void => {
      this.#readers += change;
      if (!this.#hasEnded) this.#post({ kind: 'readers', exist: this.#readers > 0 });
    };
    count(1);
    return () => count(-1);
  }

  /** Only the synchronous driver pins versions, and it runs the node directly, without this proxy. */
  hold(): undefined {}

  close(): Promise<void> {
    this.#post({ kind: 'close' });
    return this.#ended;
  }

  #call<Method extends keyof Calls>(method: Method, ...values: number[]): Promise<Calls[Method]> {
    if (this.#hasEnded) return Promise.reject(hasStopped());
    const call = ++this.#lastCall;
    this.#post({ kind: 'call', call, method, values });
    return new Promise((resolve, reject) => this.#calls.set(call, { resolve, reject }));
  }

  #ask(send: (answer: SharedArrayBuffer) => void): void {
    if (this.#hasEnded) throw hasStopped();
    ask(send);
  }

  #post(message: ToNode): void {
    this.#thread.post(message);
  }

  #received(message: ToApplication): void {
    switch (message.kind) {
      case 'started':
        this.self = message.self;
        this.#starting?.(undefined);
        this.#starting = undefined;
        return;
      case 'state':
        this.state = message.state;
        return;
      case 'event':
        this.#events.emit(message.event);
        return;
      case 'log': {
        const { level, fields, error, message: text } = message;
        Atomics.add(this.#shared.linesTaken, 0, 1);
        this.#options.logger?.[level](error === undefined ? fields : { ...fields, error: unpackError(error) }, text);
        return;
      }
      case 'returned':
        this.#takeCall(message.call).resolve(message.value as never);
        return;
      case 'threw':
        this.#takeCall(message.call).reject(unpackError(message.error));
        return;
      case 'failed':
        this.#options.onFailure?.(unpackError(message.error));
        return;
      case 'ended':
        this.#farewell = { error: message.error && unpackError(message.error) };
        this.#thread.stop();
        return;
      case 'dial':
        void this.#dial(message.stream, message.address);
        return;
      case 'keys':
        void answerKeys(this.#keys.get(message.store)!, message).then(answer =>
          this.#post({ ...answer, store: message.store }),
        );
        return;
      case 'hangUp':
        this.#dialling.get(message.stream)?.abort();
        return;
      default:
        this.#streams.get(message.stream)?.received(message);
    }
  }

  #takeCall(call: number): Call {
    const taken = this.#calls.get(call)!;
    this.#calls.delete(call);
    return taken;
  }

  async #dial(id: number, address: string): Promise<void> {
    const controller = new AbortController();
    this.#dialling.set(id, controller);
    try {
      const stream = await this.#options.dial!(address, controller.signal);
      if (this.#hasEnded) return void stream.destroy();
      if (stream.destroyed) throw new Error('dial() returned a stream that is already closed');
      prepareStream(stream);
      this.#post({ kind: 'dialled', stream: id, error: undefined });
      this.#lend(id, stream);
    } catch (error) {
      this.#post({ kind: 'dialled', stream: id, error: packError(error) });
    } finally {
      this.#dialling.delete(id);
    }
  }

  #lend(id: number, stream: ByteStream): LentStream {
    const lent = new LentStream(id, stream, this.#thread, () => this.#streams.delete(id));
    this.#streams.set(id, lent);
    return lent;
  }

  /** Called when the thread has ended: after the node's last message, or for another reason. */
  async #threadEnded(failure: Error | undefined): Promise<void> {
    this.#hasEnded = true;
    for (const stream of this.#streams.values()) stream.destroy();
    for (const controller of this.#dialling.values()) controller.abort();
    const isExpected = this.#farewell !== undefined;
    const { error } = (this.#farewell ??= { error: causeOf(failure) });
    // If the lock cannot be freed, the next start of the node reports why.
    if (!isExpected) await freeLock(this.#options.directory, this.#thread.id).catch(() => {});
    this.#events.end();
    for (const { reject } of this.#calls.values()) reject(error ?? hasStopped());
    this.#calls.clear();
    this.#end(error);
    if (this.#starting !== undefined) this.#starting(error ?? hasStopped());
    else if (!isExpected) {
      this.#options.logger?.fatal({ error }, 'the node has stopped');
      this.#options.onFailure?.(error);
    }
  }
}

const hasStopped = (): DqliteError => new DqliteError('CLOSED', 'the node has stopped');

/** Returns the reason why a thread has ended without a last message. */
function causeOf(failure: Error | undefined): Error {
  if (failure === undefined) return new DqliteError('CLOSED', "the node's thread was terminated");
  if ((failure as NodeJS.ErrnoException).code !== 'ERR_WORKER_OUT_OF_MEMORY') return failure;
  return new DqliteError('LIMIT', 'the node has stopped: its thread exceeded the V8 heap limit', {
    cause: failure,
    hint: 'start Node.js with a larger --max-old-space-size',
  });
}
