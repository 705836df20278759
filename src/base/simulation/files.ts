/**
 * `Files` of one simulated process on a simulated disk. `file-content.ts` and `directory.ts` define what a power failure
 * leaves, `faults.ts` what a failing operation does.
 *
 * An operation has three moments. It is called. Later it takes effect, and other operations see the result. Later it
 * resolves, and its result is as durable as it promises. Without a scheduler it takes effect at once and resolves in
 * the next microtask. With a scheduler, `latencyMs` gives the time.
 *
 * | end of the process      | operations that took effect | operations that were only called        | durable data |
 * | ----------------------- | --------------------------- | --------------------------------------- | ------------ |
 * | `kill`                  | stay                        | done, not done, or a write done in part | stays        |
 * | `crash` (power failure) | may be lost, like all unsynced data                                   | stays        |
 *
 * After either, operations of the old object never resolve. `stopAt` stops the process at one operation, so that a test
 * can try every moment: this operation has been called, and nothing happens after it.
 */

import type { BlockingFile, FileHandle } from '../lib/blocking-file.ts';
import { DqliteError } from '../lib/errors.ts';
import { SeededRandom } from '../lib/random.ts';
import { FileError } from '../host/types.ts';
import type { DirectoryLock, File, Files, FileStamp, OpenOptions } from '../host/types.ts';
import { Disk, resolvePath, splitPath } from './disk.ts';
import { FaultPlan, matches, type DiskDelay, type DiskFault, type OperationKind } from './faults.ts';
import { FileContent } from './file-content.ts';
import { SimulatedFile } from './file.ts';
import type { Directory } from './directory.ts';
import { simulatedError, type DiskOperation, type DiskOperationRunner, type DiskTarget } from './operation.ts';
import type { SimulatedCpu } from './cpu.ts';
import type { Scheduler } from './scheduler.ts';

export interface SimulatedFilesOptions {
  readonly disk?: Disk;
  /** Chooses how much a failing or interrupted write writes. */
  readonly random?: SeededRandom;
  /** With a scheduler, operations take time: `latencyMs`, half of it before they take effect. */
  readonly scheduler?: Scheduler;
  readonly processor?: SimulatedCpu;
  readonly latencyMs?: (kind: OperationKind, size: number) => number;
}

type OperationOutcome<Result> =
  | { readonly done: true; readonly result: Result }
  | { readonly done: false; readonly error: Error };

export class SimulatedFiles implements Files, DiskOperationRunner {
  readonly disk: Disk;
  /** Resolves when the process reaches the operation that `stopAt` selected. */
  readonly stopped: Promise<void>;
  readonly #options: SimulatedFilesOptions;
  readonly #random: SeededRandom;
  readonly #faults = new FaultPlan();
  readonly #bitFlips = new FaultPlan();
  #delays: DiskDelay[] = [];
  /** Each function resumes an operation that is being delayed. */
  readonly #delayedOperations = new Set<() => void>();
  readonly #target: DiskTarget;
  /** Operations that were called and have not taken effect yet. */
  readonly #pendingOperations = new Set<DiskOperation<unknown>>();
  /** The files with blocking access, by descriptor. */
  readonly #sharedFiles: BlockingFile[] = [];
  #halted = false;
  #operationCount = 0;
  #lastOperation = 'nothing';
  #stopAtOperation = Infinity;
  #resolveStopped: () => void = () => {};

  constructor(options: SimulatedFilesOptions = {}) {
    this.#options = options;
    this.disk = options.disk ?? new Disk();
    this.#random = options.random ?? new SeededRandom(0);
    this.#target = { disk: this.disk, content: content => content };
    this.stopped = new Promise(resolve => (this.#resolveStopped = resolve));
  }

  /** The number of operations so far. Locking and joining paths do not count. */
  get operationCount(): number {
    return this.#operationCount;
  }

  get lastOperation(): string {
    return this.#lastOperation;
  }

  /** The number of operations that failed because of an injected fault. */
  get failureCount(): number {
    return this.#faults.failureCount;
  }

  nextFault(kind: OperationKind, path?: string): DiskFault['code'] | undefined {
    return this.#faults.nextFault(kind, path);
  }

  afterRead(target: Uint8Array): void {
    if (this.#bitFlips.nextFault('read') !== undefined)
      target[this.#random.below(target.length)]! ^= 1 << this.#random.below(8);
  }

  share(path: string, file: Omit<BlockingFile, 'handle'>): BlockingFile {
    // Descriptors are negative, so that the real host rejects them.
    const shared = { ...file, handle: { descriptor: ~this.#sharedFiles.length, path } };
    this.#sharedFiles.push(shared);
    return shared;
  }

  sharedFile({ descriptor }: FileHandle): BlockingFile {
    return this.#sharedFiles[~descriptor]!;
  }

  inject(fault: DiskFault): void {
    this.#faults.add(fault);
  }

  delay(delay: DiskDelay): void {
    this.#delays.push(delay);
  }

  /** Makes blocking reads succeed with one wrong bit. The file stays intact. */
  flipBits(when: Pick<DiskFault, 'at' | 'repeat'>): void {
    this.#bitFlips.add({ ...when, code: 'EIO' });
  }

  /** Removes all injected faults and delays, and the disk's capacity limit. */
  heal(): void {
    this.#faults.clear();
    this.#bitFlips.clear();
    this.disk.capacity = Infinity;
    this.#delays = [];
    for (const resume of this.#delayedOperations) resume();
  }

  /** Halts the process when it calls its nth disk operation, counted from 1. */
  stopAt(operation: number): void {
    this.#stopAtOperation = operation;
  }

  /** Returns a new `SimulatedFiles` on an independent copy of the disk's current state. */
  snapshot(): SimulatedFiles {
    return new SimulatedFiles({ ...this.#options, disk: this.disk.clone().disk });
  }

  /** Kills the process. Returns the files for the next process, which sees every write that the system had accepted. */
  kill(random: SeededRandom): SimulatedFiles {
    return new SimulatedFiles({ ...this.#options, disk: this.#diskAfterKill(random) });
  }

  /** Simulates a power failure and returns one possible state of the files. Call it again for other outcomes. */
  crash(random: SeededRandom): SimulatedFiles {
    return new SimulatedFiles({ ...this.#options, disk: this.#diskAfterKill(random).afterPowerFailure(random) });
  }

  async open(path: string, { mode, durable = false }: OpenOptions): Promise<File> {
    const content = await this.perform<FileContent>({
      kind: mode === 'create' ? 'create' : 'open',
      path,
      apply: place => {
        const { directory, name } = this.#resolveParent(place, path);
        const present = directory.get(name);
        if (mode === 'create') {
          if (present !== undefined) throw simulatedError('EEXIST', path);
          const created = new FileContent();
          directory.change([[name, created]]);
          return created;
        }
        if (place.disk.directory(resolvePath(path)) !== undefined)
          throw simulatedError('OTHER', path, 'is a directory');
        if (present === undefined) throw simulatedError('ENOENT', path);
        if (place.disk.deniedPaths.includes(resolvePath(path))) throw simulatedError('EACCES', path);
        return present;
      },
    });
    return new SimulatedFile(this, path, content, mode !== 'read', durable);
  }

  async freeBytes(): Promise<number> {
    return Math.max(0, this.disk.capacity - this.disk.usedBytes);
  }

  list(path: string): Promise<string[]> {
    return this.perform({
      kind: 'list',
      path,
      apply: ({ disk }) => {
        const resolved = resolvePath(path);
        const directory = disk.directory(resolved);
        if (directory === undefined) {
          const { directory: parent, name } = splitPath(resolved);
          const isFile = disk.directory(parent)?.get(name) !== undefined;
          throw isFile ? simulatedError('OTHER', path, 'is not a directory') : simulatedError('ENOENT', path);
        }
        return this.#shuffle([
          ...directory.names,
          ...disk.subdirectories(resolved).map(other => splitPath(other).name),
        ]);
      },
    });
  }

  /** Takes no time and never fails, like `File.isInPlace`. */
  stamps(path: string, wanted: readonly string[] | ((name: string) => boolean)): Promise<Map<string, FileStamp>> {
    const directory = this.disk.directory(resolvePath(path));
    const stamps = new Map<string, FileStamp>();
    for (const name of typeof wanted === 'function' ? [...(directory?.names ?? [])].filter(wanted) : wanted) {
      const content = directory?.get(name);
      if (content !== undefined) stamps.set(name, { identity: content.identity, version: String(content.lastChange) });
    }
    return Promise.resolve(stamps);
  }

  async checkAccess(path: string): Promise<void> {
    if (this.disk.deniedPaths.includes(resolvePath(path))) throw simulatedError('EACCES', path);
  }

  makeDirectory(path: string): Promise<void> {
    return this.perform<void>({
      kind: 'makeDirectory',
      path,
      apply: ({ disk }) => {
        let made = '';
        for (const part of resolvePath(path).split('/').slice(1)) {
          if (disk.directory(made === '' ? '/' : made)?.get(part) !== undefined) throw simulatedError('EEXIST', path);
          made += `/${part}`;
          if (part !== '') disk.addDirectory(made);
        }
      },
    });
  }

  rename(from: string, to: string): Promise<void> {
    return this.perform<void>({
      kind: 'rename',
      path: from,
      apply: place => {
        const source = this.#resolveParent(place, from);
        const target = this.#resolveParent(place, to);
        const content = source.directory.get(source.name);
        if (content === undefined) throw simulatedError('ENOENT', from);
        const removal = [source.name, undefined] as const;
        // In a rename across directories, a power failure can keep either half of the change.
        if (source.directory !== target.directory) source.directory.change([removal]);
        target.directory.change([...(source.directory === target.directory ? [removal] : []), [target.name, content]]);
      },
    });
  }

  remove(path: string): Promise<void> {
    return this.perform<void>({
      kind: 'remove',
      path,
      apply: place => {
        const { directory, name } = this.#resolveParent(place, path);
        if (directory.get(name) === undefined) throw simulatedError('ENOENT', path);
        directory.change([[name, undefined]]);
      },
    });
  }

  async syncDirectory(path: string): Promise<void> {
    await this.perform<{ directory: Directory; lastChange: number }>({
      kind: 'syncDirectory',
      path,
      apply: ({ disk }) => {
        const directory = disk.directory(resolvePath(path));
        if (directory === undefined) throw simulatedError('ENOENT', path);
        return { directory, lastChange: directory.lastChange };
      },
      onSuccess: ({ directory, lastChange }) => directory.markSynced(lastChange),
    });
  }

  join(...parts: string[]): string {
    const path = resolvePath(parts.join('/'));
    return parts[0]?.startsWith('/') === true ? path : path.slice(1);
  }

  async lock(path: string): Promise<DirectoryLock> {
    await (this.#halted ? new Promise(() => {}) : Promise.resolve());
    const { locks } = this.disk;
    const resolved = resolvePath(path);
    if (this.disk.directory(resolved) === undefined) throw simulatedError('ENOENT', path);
    if (locks.has(resolved)) {
      throw new DqliteError('LOCKED', `${path} is in use by another simulated process`, { hint: 'stop that process' });
    }
    const owner = {};
    locks.set(resolved, owner);
    const directory = this.disk.directory(resolved);
    return {
      check: async () => {
        await Promise.resolve();
        if (this.disk.directory(resolved) === directory) return;
        throw new DqliteError('IO', `${path} was deleted or replaced while the node was using it`);
      },
      release: async () => {
        await Promise.resolve();
        if (locks.get(resolved) === owner) locks.delete(resolved);
      },
    };
  }

  /** Runs a disk operation with simulated latency and injected faults. */
  perform<Result>(operation: DiskOperation<Result>): Promise<Result> {
    const { kind, path, size = 0 } = operation;
    return new Promise((resolve, reject) => {
      if (this.#halted) return;
      this.#operationCount++;
      this.#lastOperation = `${kind} ${path}${size === 0 ? '' : `, ${size} bytes`}`;
      const waiting = operation as DiskOperation<unknown>;
      this.#pendingOperations.add(waiting);
      if (this.#operationCount >= this.#stopAtOperation) {
        this.#halted = true;
        this.#resolveStopped();
        return;
      }
      const fault = this.#faults.nextFault(kind, path);
      const latencyMs = this.#options.latencyMs?.(kind, size) ?? 0;
      const takeEffect = (): void => {
        this.#pendingOperations.delete(waiting);
        const outcome = this.#applyOperation(operation, fault);
        this.#runAfter(latencyMs / 2, false, () => {
          if (!outcome.done) {
            reject(outcome.error);
            return;
          }
          operation.onSuccess?.(outcome.result);
          resolve(outcome.result);
        });
      };
      this.#afterInjectedDelay(waiting, () => this.#runAfter(latencyMs / 2, true, takeEffect));
    });
  }

  #afterInjectedDelay({ kind, path }: DiskOperation<unknown>, run: () => void): void {
    const delay = this.#delays.findLast(candidate => matches(candidate, kind, path));
    if (delay === undefined) return run();
    const resume = (): void => {
      if (this.#delayedOperations.delete(resume)) run();
    };
    this.#delayedOperations.add(resume);
    if (delay.ms < Infinity) this.#runAfter(delay.ms, true, resume);
  }

  #applyOperation<Result>(
    operation: DiskOperation<Result>,
    fault: DiskFault['code'] | undefined,
  ): OperationOutcome<Result> {
    const { kind, path, size = 0 } = operation;
    try {
      if (fault === undefined) return { done: true, result: operation.apply(this.#target, size) };
      const all = fault === 'EIO' && this.#random.chance(0.3);
      if (kind === 'write') operation.apply(this.#target, all ? size : this.#random.below(size + 1));
      if (kind === 'close') operation.apply(this.#target, size);
      if (fault === 'EIO') operation.onIoError?.();
      return { done: false, error: simulatedError(fault, path) };
    } catch (error) {
      return { done: false, error: error as Error };
    }
  }

  #runAfter(delayMs: number, atOnce: boolean, run: () => void): void {
    const unlessHalted = (): void => {
      if (!this.#halted) run();
    };
    const { scheduler, processor } = this.#options;
    if (scheduler !== undefined) {
      // The operation takes effect even if the process is busy. Only its completion callback waits for the CPU.
      const isResult = !atOnce && processor !== undefined;
      scheduler.schedule(delayMs, isResult ? () => processor.run('io', unlessHalted) : unlessHalted);
    } else if (atOnce) run();
    else queueMicrotask(unlessHalted);
  }

  /** Halts the process. Returns a copy of the disk on which each pending operation ran fully, partly or not. */
  #diskAfterKill(random: SeededRandom): Disk {
    this.#halted = true;
    const { disk, map } = this.disk.clone();
    for (const operation of this.#pendingOperations) {
      if (random.chance(0.4)) continue;
      const { size = 0 } = operation;
      try {
        operation.apply({ disk, content: map }, random.chance(0.5) ? size : random.below(size + 1));
      } catch (error) {
        if (!(error instanceof FileError)) throw error;
      }
    }
    return disk;
  }

  /** Shuffles names, because no caller may depend on their order. */
  #shuffle(names: string[]): string[] {
    for (let count = names.length; count > 1; count--) {
      const position = this.#random.below(count);
      [names[position], names[count - 1]] = [names[count - 1]!, names[position]!];
    }
    return names;
  }

  #resolveParent({ disk }: DiskTarget, path: string): { directory: Directory; name: string } {
    const { directory: directoryPath, name } = splitPath(resolvePath(path));
    const directory = disk.directory(directoryPath);
    if (directory === undefined) throw simulatedError('ENOENT', path);
    return { directory, name };
  }
}
