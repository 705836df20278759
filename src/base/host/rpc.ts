/**
 * Typed calls between two threads. Each thread has one `Rpc`, which calls the other thread's methods and serves its own.
 * Arguments and results are copied, and errors keep their code and fields (`packError`).
 */

import { MessageChannel, MessagePort, receiveMessageOnPort } from 'node:worker_threads';
import { packError, unpackError, type PackedError } from '../lib/packed-error.ts';
import type { ThreadPort } from './types.ts';

type MethodArguments<Method> = Method extends (...args: infer Args) => unknown ? Args : never;
type MethodResult<Method> = Method extends (...args: never[]) => infer Value ? Awaited<Value> : never;

/** Carries messages to a thread that is blocked, and therefore cannot receive events. */
interface SyncChannel {
  readonly port: MessagePort;
  readonly flags: Int32Array;
}

/** Indexes into `flags`. One slot counts the messages sent, and the other is 1 once the sender has exited. */
const SENT_COUNT_INDEX = 0;
const EXITED_FLAG_INDEX = 1;
const CHECK_INTERVAL_MS = 1000;

interface RpcCall {
  readonly kind: 'call';
  readonly method: PropertyKey;
  readonly args: readonly unknown[];
  /** Undefined if the caller expects no reply. Negative if the caller is blocked in `callSync`. */
  readonly id: number | undefined;
  /** The channel for replies to a blocked caller. Only the first `callSync` includes it. */
  readonly channel?: SyncChannel;
}

interface RpcReply {
  readonly kind: 'reply';
  readonly id: number;
  readonly value?: unknown;
  readonly error?: PackedError;
}

export type RpcMessage = RpcCall | RpcReply;

/** One thread's end of an RPC connection. `Remote` is the interface that the other thread serves. */
export class Rpc<Remote = object> {
  readonly #port: ThreadPort;
  readonly #findTransferables: ((value: unknown) => readonly ArrayBuffer[]) | undefined;
  readonly #pending = new Map<number, { resolve(value: unknown): void; reject(error: unknown): void }>();
  #methods: object = {};
  #lastId = 0;
  #syncInbox: SyncChannel | undefined = undefined;
  #syncOutbox: SyncChannel | undefined = undefined;

  /** `findTransferables` selects the buffers in arguments and results to transfer. `MessagePort` arguments are always transferred. */
  constructor(port: ThreadPort, findTransferables?: (value: unknown) => readonly ArrayBuffer[]) {
    this.#port = port;
    this.#findTransferables = findTransferables;
  }

  get pendingCount(): number {
    return this.#pending.size;
  }

  /** Lets the other thread call these methods. Returns `receive`. */
  serve<Local extends object>(methods: Local): (message: unknown) => void {
    this.#methods = methods;
    return this.receive;
  }

  /** Must be called with each `RpcMessage` from the other thread. */
  readonly receive = (received: unknown): void => {
    const message = received as RpcMessage;
    if (message.kind === 'call') return this.#handleCall(message);
    const pending = this.#pending.get(message.id);
    this.#pending.delete(message.id);
    if (message.error === undefined) pending?.resolve(message.value);
    else pending?.reject(unpackError(message.error));
  };

  /** Calls a method without waiting for it. If it throws, that is an uncaught exception in the other thread. */
  send<Name extends keyof Remote>(method: Name, ...args: MethodArguments<Remote[Name]>): void {
    this.#post({ kind: 'call', method, args, id: undefined });
  }

  /** Like `send`, for a thread that has used `callSync`. The method runs during its next `callSync` or `poll`. */
  sendToBlocked<Name extends keyof Remote>(method: Name, ...args: MethodArguments<Remote[Name]>): void {
    this.#postToBlocked({ kind: 'call', method, args, id: undefined });
  }

  call<Name extends keyof Remote>(
    method: Name,
    ...args: MethodArguments<Remote[Name]>
  ): Promise<MethodResult<Remote[Name]>> {
    return new Promise((resolve, reject) => {
      const id = ++this.#lastId;
      this.#post({ kind: 'call', method, args, id });
      this.#pending.set(id, { resolve, reject });
    });
  }

  /**
   * Blocks this thread until the reply arrives. `check` runs at least once a second until then, and throws to abort the wait.
   * `check` must enforce a time limit, because a thread that fails to start or runs out of memory cannot report its exit.
   */
  callSync<Name extends keyof Remote>(
    check: (waitedMs: number, hasExited: boolean) => void,
    method: Name,
    ...args: MethodArguments<Remote[Name]>
  ): MethodResult<Remote[Name]> {
    const id = -++this.#lastId;
    const { flags } = this.#postBlocking({ kind: 'call', method, args, id });
    for (let waitedMs = 0; ;) {
      const sent = Atomics.load(flags, SENT_COUNT_INDEX);
      const hasExited = Atomics.load(flags, EXITED_FLAG_INDEX) === 1;
      const reply = this.poll(id);
      if (reply?.error !== undefined) throw unpackError(reply.error);
      if (reply !== undefined) return reply.value as MethodResult<Remote[Name]>;
      check(waitedMs, hasExited);
      // Count timeouts instead of reading a clock, to exclude the time during which the process is suspended.
      if (Atomics.wait(flags, SENT_COUNT_INDEX, sent, CHECK_INTERVAL_MS) === 'timed-out') waitedMs += CHECK_INTERVAL_MS;
    }
  }

  /** Runs queued calls from `sendToBlocked`. Returns the reply with this id if it is queued, and drops others. */
  poll(id?: number): RpcReply | undefined {
    for (;;) {
      const message = receiveMessageOnPort(this.#syncInbox!.port)?.message as RpcMessage | undefined;
      if (message?.kind === 'call') this.#handleCall(message);
      else if (message === undefined || message.id === id) return message;
    }
  }

  /** Rejects the pending calls. Must be called when the other thread has exited. */
  rejectAll(error: unknown): void {
    for (const { reject } of this.#pending.values()) reject(error);
    this.#pending.clear();
  }

  #post(call: RpcCall, ...others: MessagePort[]): void {
    const ports = call.args.filter(value => value instanceof MessagePort);
    this.#port.post(call, [...ports, ...others, ...(this.#findTransferables?.(call.args) ?? [])] as ArrayBuffer[]);
  }

  #postBlocking(call: RpcCall): SyncChannel {
    if (this.#syncInbox !== undefined) this.#post(call);
    else {
      const { port1, port2 } = new MessageChannel();
      const flags = new Int32Array(new SharedArrayBuffer(8));
      this.#post({ ...call, channel: { port: port2, flags } }, port2);
      this.#syncInbox = { port: port1, flags };
    }
    return this.#syncInbox;
  }

  #handleCall({ method, args, id, channel }: RpcCall): void {
    if (channel !== undefined) {
      this.#syncOutbox = channel;
      process.once('exit', () => wakeBlockedThread(channel, EXITED_FLAG_INDEX));
    }
    const invoke = (): unknown => Reflect.apply(Reflect.get(this.#methods, method), this.#methods, args);
    if (id === undefined) return void invoke();
    const succeed = (value: unknown): void => this.#reply({ kind: 'reply', id, value });
    const fail = (error: unknown): void => this.#reply({ kind: 'reply', id, error: packError(error) });
    try {
      const result = invoke();
      if (result instanceof Promise) result.then(succeed).catch(fail);
      else succeed(result);
    } catch (error) {
      fail(error);
    }
  }

  #reply(reply: RpcReply): void {
    if (reply.id < 0) this.#postToBlocked(reply);
    else this.#port.post(reply, this.#findTransferables?.(reply.value));
  }

  #postToBlocked(message: RpcMessage): void {
    this.#syncOutbox!.port.postMessage(message);
    wakeBlockedThread(this.#syncOutbox!, SENT_COUNT_INDEX);
  }
}

function wakeBlockedThread({ flags }: SyncChannel, flag: number): void {
  Atomics.add(flags, flag, 1);
  Atomics.notify(flags, SENT_COUNT_INDEX);
}
