/** The real host with two controls: tests can hold back disk writes and advance time. Everything else works as usual. */

import { copyBytes, nodejsHost, sameBytes } from '../../../src/base/host/node.ts';
import type {
  Clock,
  Connection,
  ConnectionHandlers,
  EncryptedNet,
  EncryptionOptions,
  File,
  Files,
  Host,
  Listener,
  Net,
  OpenOptions,
  Timer,
} from '../../../src/base/host/types.ts';
import { until } from '../wait.ts';

interface PendingTimer {
  readonly dueMs: number;
  readonly callback: () => void;
  readonly real: Timer;
}

/** Follows the real clock, but can jump or freeze on request. */
export class LeapingClock implements Clock {
  readonly #clock: Clock;
  readonly #timers = new Set<PendingTimer>();
  #aheadMs = 0;
  #frozenMs: number | undefined = undefined;
  #hurryMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  monotonicMs(): number {
    this.#aheadMs += this.#hurryMs;
    return (this.#frozenMs ?? this.#clock.monotonicMs()) + this.#aheadMs;
  }

  /** Each read advances the clock by this much, so everything appears to be slow. */
  hurry(ms: number): void {
    this.#hurryMs = ms;
  }

  wallMs(): number {
    return this.#clock.wallMs() + this.#aheadMs;
  }

  /** Freezes the reported time except for jumps, so that nothing depends on the speed of this machine. */
  freeze(): void {
    this.#frozenMs ??= this.#clock.monotonicMs();
  }

  /** Ends `freeze`. */
  thaw(): void {
    this.#frozenMs = undefined;
  }

  setTimer(delayMs: number, callback: () => void): Timer {
    const timer: PendingTimer = {
      dueMs: this.monotonicMs() + delayMs,
      callback,
      real: this.#clock.setTimer(delayMs, () => {
        this.#timers.delete(timer);
        callback();
      }),
    };
    this.#timers.add(timer);
    return { cancel: () => this.#drop(timer) };
  }

  defer(callback: () => void): void {
    this.#clock.defer(callback);
  }

  /** Advances time, and fires the timers that become due, in order. */
  leap(ms: number): void {
    const endMs = this.monotonicMs() + ms;
    for (;;) {
      const due = [...this.#timers].filter(({ dueMs }) => dueMs <= endMs).sort((a, b) => a.dueMs - b.dueMs)[0];
      if (due === undefined) break;
      this.#aheadMs += Math.max(0, due.dueMs - this.monotonicMs());
      this.#drop(due);
      due.callback();
    }
    this.#aheadMs += Math.max(0, endMs - this.monotonicMs());
  }

  #drop(timer: PendingTimer): void {
    timer.real.cancel();
    this.#timers.delete(timer);
  }
}

const SEGMENT = /[\\/]open-\d+$/;

/** Files whose writes wait while they are held. */
export class HeldFiles implements Files {
  readonly #files: Files;
  #held: { readonly hasEntries: boolean; readonly proceed: () => void }[] | undefined = undefined;
  /** The number of requested writes of log entries. */
  writes = 0;
  /** Subsequent writes fail with the error that this function returns. */
  fault: (() => Error | undefined) | undefined = undefined;

  constructor(files: Files) {
    this.#files = files;
  }

  /** From now on no write reaches the disk. */
  hold(): void {
    this.#held ??= [];
  }

  /** Releases the pending writes and all later ones. */
  release(): void {
    const held = this.#held ?? [];
    this.#held = undefined;
    for (const { proceed } of held) proceed();
  }

  /** Resolves when a write of log entries is being held. */
  stuck(): Promise<void> {
    return until(() => this.#held?.some(write => write.hasEntries) === true, 'a held write of log entries');
  }

  async open(path: string, options: OpenOptions): Promise<File> {
    const file = await this.#files.open(path, options);
    const write = file.write.bind(file);
    file.write = async (pieces, offset) => {
      // The log also preallocates with zeros, and the node writes its id file a few seconds after startup.
      const hasEntries = SEGMENT.test(path) && pieces.some(piece => piece.some(byte => byte !== 0));
      if (hasEntries) this.writes++;
      if (this.#held !== undefined) await new Promise<void>(proceed => this.#held!.push({ hasEntries, proceed }));
      const failure = this.fault?.();
      if (failure !== undefined) throw failure;
      await write(pieces, offset);
    };
    return file;
  }

  list(path: string): Promise<string[]> {
    return this.#files.list(path);
  }

  makeDirectory(path: string): Promise<void> {
    return this.#files.makeDirectory(path);
  }

  rename(from: string, to: string): Promise<void> {
    return this.#files.rename(from, to);
  }

  remove(path: string): Promise<void> {
    return this.#files.remove(path);
  }

  syncDirectory(path: string): Promise<void> {
    return this.#files.syncDirectory(path);
  }

  join(...parts: string[]): string {
    return this.#files.join(...parts);
  }

  lock(path: string): ReturnType<Files['lock']> {
    return this.#files.lock(path);
  }
}

/** Tracks accepted connections. */
export class WatchedNet implements Net {
  readonly #net: Net;
  readonly accepted: Set<Connection> = new Set();

  constructor(net: Net) {
    this.#net = net;
  }

  listen(address: string, accept: (connection: Connection) => ConnectionHandlers): Promise<Listener> {
    return this.#net.listen(address, connection => {
      this.accepted.add(connection);
      const handlers = accept(connection);
      const closed = handlers.closed.bind(handlers);
      handlers.closed = error => {
        this.accepted.delete(connection);
        closed(error);
      };
      return handlers;
    });
  }

  flush(): void {
    this.#net.flush();
  }

  connect(address: string, timeoutMs: number): ReturnType<Net['connect']> {
    return this.#net.connect(address, timeoutMs);
  }

  /** Bytes that the operating system has not accepted yet, across all connections. */
  get pendingBytes(): number {
    let bytes = 0;
    for (const connection of this.accepted) bytes += connection.pendingBytes;
    return bytes;
  }
}

export class TestHost implements Host {
  readonly clock: LeapingClock;
  readonly files: HeldFiles;
  readonly random: Host['random'];
  readonly net: WatchedNet;
  readonly sameBytes: Host['sameBytes'] = sameBytes;
  readonly copyBytes: Host['copyBytes'] = copyBytes;
  readonly threads: Host['threads'];
  readonly blockingFile: Host['blockingFile'] = nodejsHost().blockingFile;
  readonly temporaryFile: Host['temporaryFile'] = undefined;
  readonly readPermits: Host['readPermits'] = nodejsHost().readPermits;
  readonly accepts: Host['accepts'] = nodejsHost().accepts;
  readonly objectsAt: Host['objectsAt'] = nodejsHost().objectsAt;
  readonly serversAt: Host['serversAt'] = nodejsHost().serversAt;

  constructor() {
    const { clock, files, random, net, threads } = nodejsHost();
    this.clock = new LeapingClock(clock);
    this.files = new HeldFiles(files);
    this.random = random;
    this.threads = threads;
    this.net = new WatchedNet(net);
  }

  computedMs(): number {
    return this.clock.monotonicMs();
  }

  encrypted(options: EncryptionOptions): EncryptedNet {
    return nodejsHost().encrypted(options);
  }
}
