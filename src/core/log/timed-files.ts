/**
 * Measures how long a data directory's file operations take (design rules, "Slow disks"). A busy or paused thread sees every
 * result late, so the elapsed time would blame the disk for it. Only time during which the event loop ran counts here.
 */

import type { Clock, DirectoryLock, File, Files, OpenOptions } from '../../base/host/types.ts';

/** The resolution of a latency sample. Longer writes are measured to within an eighth. */
const LATENCY_STEP_MS = 10;

export interface PendingOperation {
  readonly name: string;
  readonly path: string;
  /** Whether a healthy disk may take long, because the operation waits for buffered data to be written or freed. */
  readonly isBulk: boolean;
  /** The bytes that the operation must transfer. */
  readonly bytes: number;
  /** The sum of the tick intervals that it has outlasted; undefined before its first tick. */
  waitedMs: number | undefined;
}

export class TimedFiles implements Files {
  readonly #files: Files;
  readonly #clock: Clock;
  readonly #pending = new Set<PendingOperation>();
  #onSample: ((latencyMs: number, bytes: number) => void) | undefined = undefined;
  readonly stamps?: NonNullable<Files['stamps']>;

  constructor(files: Files, clock: Clock) {
    this.#files = files;
    this.#clock = clock;
    if (files.stamps !== undefined) this.stamps = (directory, wanted) => files.stamps!(directory, wanted);
  }

  /** Ages the pending operations and returns them. Must be called after the event loop has polled for I/O. */
  tick(intervalMs: number): PendingOperation[] {
    for (const operation of this.#pending) {
      operation.waitedMs = operation.waitedMs === undefined ? 0 : operation.waitedMs + intervalMs;
    }
    return [...this.#pending];
  }

  /** Calls back with a lower bound on the duration of the next durable write, if that write succeeds. */
  sampleNextWrite(onSample: (latencyMs: number, bytes: number) => void): void {
    this.#onSample = onSample;
  }

  async open(path: string, options: OpenOptions): Promise<File> {
    const file = await this.#track('open', path, false, this.#files.open(path, options));
    let unsyncedBytes = 0;
    return {
      path: file.path,
      read: (target, offset) => this.#track('read', path, false, file.read(target, offset), target.length),
      write: (pieces, offset, blocking, isAppend) => {
        const bytes = pieces.reduce((sum, { length }) => sum + length, 0);
        const write = (): Promise<void> => file.write(pieces, offset, blocking, isAppend);
        if (options.durable === true) return this.#track('write', path, false, this.#sample(write, bytes), bytes);
        unsyncedBytes += bytes;
        return this.#track('write', path, true, write(), bytes);
      },
      sync: () => {
        const bytes = unsyncedBytes;
        unsyncedBytes = 0;
        return this.#track('sync', path, true, file.sync(), bytes);
      },
      truncate: size => this.#track('truncation', path, true, file.truncate(size)),
      size: () => this.#track('check', path, false, file.size()),
      isInPlace: () => this.#track('check', path, false, file.isInPlace()),
      blocking: () => file.blocking(),
      close: () => this.#track('close', path, true, file.close()),
    };
  }

  list(path: string): Promise<string[]> {
    return this.#track('listing', path, true, this.#files.list(path));
  }

  makeDirectory(path: string): Promise<void> {
    return this.#files.makeDirectory(path);
  }

  rename(from: string, to: string): Promise<void> {
    return this.#track('rename', from, true, this.#files.rename(from, to));
  }

  remove(path: string): Promise<void> {
    return this.#track('removal', path, true, this.#files.remove(path));
  }

  syncDirectory(path: string): Promise<void> {
    return this.#track('sync', path, true, this.#files.syncDirectory(path));
  }

  /** Returns Infinity if the host cannot report the free space. */
  async freeBytes(path: string): Promise<number> {
    if (this.#files.freeBytes === undefined) return Infinity;
    return this.#track('check', path, false, this.#files.freeBytes(path));
  }

  join(...parts: string[]): string {
    return this.#files.join(...parts);
  }

  async lock(path: string): Promise<DirectoryLock> {
    const lock = await this.#files.lock(path);
    return {
      weakness: lock.weakness,
      check: () => this.#track('check', path, false, lock.check()),
      release: () => lock.release(),
    };
  }

  /** Returns `work` itself, because each extra promise adds latency to every commit. */
  #track<Result>(name: string, path: string, isBulk: boolean, work: Promise<Result>, bytes = 0): Promise<Result> {
    const operation = { name, path, isBulk, bytes, waitedMs: undefined };
    this.#pending.add(operation);
    const end = (): void => void this.#pending.delete(operation);
    work.then(end, end);
    return work;
  }

  /** Counts the timers that fire during a write. A busy thread fires fewer of them. */
  #sample(write: () => Promise<void>, bytes: number): Promise<void> {
    const onSample = this.#onSample;
    if (onSample === undefined) return write();
    this.#onSample = undefined;
    const startMs = this.#clock.monotonicMs();
    const written = write();
    // A blocking write has already ended.
    let latencyMs = this.#clock.monotonicMs() - startMs;
    let stepMs = LATENCY_STEP_MS;
    const count = (): void => {
      latencyMs += stepMs;
      stepMs = Math.max(LATENCY_STEP_MS, latencyMs / 8);
      timer = this.#clock.setTimer(stepMs, count);
    };
    let timer = this.#clock.setTimer(stepMs, count);
    written
      .finally(() => timer.cancel())
      .then(
        () => onSample(latencyMs, bytes),
        () => {},
      );
    return written;
  }
}
