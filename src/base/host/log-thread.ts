/**
 * A thread for the file operations that every commit waits for, so that they do not queue behind an application's jobs in
 * libuv's thread pool (design rules, "Log thread"). It lives as long as the lock of its directory.
 */

import { DqliteError, messageOf } from '../lib/errors.ts';
import type { FileId, LogThreadCall, LogThreadReply } from './log-program.ts';
import type { Host, Logger, Thread, ThreadProgram, Timer } from './types.ts';

/** Starting a thread takes CPU time, which would delay the node's start and its first query. */
const START_DELAY_MS = 500;
/** Larger writes use the thread pool, which needs no copy of the data. */
const MAX_WRITE_BYTES = 16 * 1024 * 1024;

interface PendingCall {
  readonly resolve: (reply: LogThreadReply) => void;
  readonly reject: (error: Error) => void;
}

/** Calls reject with the errors of node:fs, or with DqliteError IO if the thread has died. A settled call has no further effect. */
export class LogThread {
  readonly #logger: Logger;
  readonly #startTimer: Timer;
  /** Oldest first, which is the order of the replies. */
  readonly #pending: PendingCall[] = [];
  #thread: Thread | undefined = undefined;
  #ended: Promise<void> = Promise.resolve();
  #isReady = false;
  #isClosing = false;
  #failure: DqliteError | undefined = undefined;

  constructor({ clock, threads }: Pick<Host, 'clock' | 'threads'>, logger: Logger) {
    this.#logger = logger;
    this.#startTimer = clock.setTimer(START_DELAY_MS, () => this.#start(threads));
  }

  /** If false, the caller must use the thread pool. It stays true if the thread dies, so that calls fail. */
  get acceptsCalls(): boolean {
    return this.#isReady && !this.#isClosing;
  }

  acceptsWrite(size: number): boolean {
    return this.acceptsCalls && size <= MAX_WRITE_BYTES;
  }

  /** Writes a copy of the buffers, whose total length is `size`. */
  async write(
    descriptor: number,
    pieces: readonly Uint8Array[],
    size: number,
    offset: number,
    needsSync: boolean,
  ): Promise<void> {
    const copy = Buffer.allocUnsafeSlow(size);
    let position = 0;
    for (const piece of pieces) {
      copy.set(piece, position);
      position += piece.length;
    }
    const bytes = copy.buffer;
    await this.#call({ kind: 'write', descriptor, bytes, offset, needsSync }, [bytes]);
  }

  /** Identifies the file that a descriptor or a path refers to. */
  async identify(file: number | string): Promise<FileId> {
    return (await this.#call({ kind: 'identify', file })).id!;
  }

  /** Throws DqliteError IO if the thread has died. */
  checkAlive(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }

  /** Lets the pending calls finish, and resolves when the thread has exited. */
  close(): Promise<void> {
    this.#isClosing = true;
    this.#startTimer.cancel();
    this.#stopIfDone();
    return this.#ended;
  }

  #start(threads: Host['threads']): void {
    this.#ended = new Promise(resolve => {
      const ended = (error: unknown): void => {
        this.#onEnded(error);
        resolve();
      };
      try {
        // Like a request to the pool, a pending call must keep the event loop running.
        const program: ThreadProgram = {
          module: new URL('./log-program.js', import.meta.url).href,
          hasSmallHeap: true,
          keepsProcess: true,
        };
        this.#thread = threads.start(program, { received: message => this.#receive(message), ended });
      } catch (error) {
        ended(error);
      }
    });
  }

  #call(call: LogThreadCall, transferred?: readonly ArrayBuffer[]): Promise<LogThreadReply> {
    return new Promise((resolve, reject) => {
      this.checkAlive();
      this.#thread!.post(call, transferred);
      this.#pending.push({ resolve, reject });
    });
  }

  #receive(message: unknown): void {
    if (message === 'ready') {
      this.#isReady = true;
      this.#logger.debug({}, 'the log thread is ready');
      return;
    }
    const reply = message as LogThreadReply;
    const { resolve, reject } = this.#pending.shift()!;
    if (reply.error === undefined) resolve(reply);
    else reject(Object.assign(new Error(reply.error.message), reply.error));
    this.#stopIfDone();
  }

  #stopIfDone(): void {
    if (this.#isClosing && this.#pending.length === 0) this.#thread?.stop();
  }

  /** Pending calls fail only here, after the thread has exited, because a write could still land until then. */
  #onEnded(cause: unknown): void {
    this.#thread = undefined;
    if (this.#isClosing && this.#pending.length === 0) return;
    const reason = cause === undefined ? 'it was terminated' : messageOf(cause);
    if (!this.#isReady) {
      this.#logger.warn({ reason }, 'the log thread could not start: log writes use the thread pool');
      return;
    }
    const message = `the thread that writes the log has stopped: ${reason}`;
    this.#failure = new DqliteError('IO', message, { cause, hint: 'restart this node' });
    for (const { reject } of this.#pending.splice(0)) reject(this.#failure);
  }
}
