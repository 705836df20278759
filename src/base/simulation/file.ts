/** An open file of a simulated process. Asserts that callers follow the `File` contract, such as one operation at a time. */

import { assert } from '../lib/assert.ts';
import type { BlockingFile } from '../lib/blocking-file.ts';
import type { File } from '../host/types.ts';
import { resolvePath, splitPath } from './disk.ts';
import type { OperationKind } from './faults.ts';
import { SECTOR_SIZE, type FileContent } from './file-content.ts';
import { simulatedError, type DiskOperation, type DiskOperationRunner } from './operation.ts';

export class SimulatedFile implements File {
  readonly path: string;
  readonly #runner: DiskOperationRunner;
  readonly #content: FileContent;
  readonly #writable: boolean;
  readonly #durable: boolean;
  #pendingReads = 0;
  /** The operation in progress, except reads. */
  #currentOperation: string | undefined = undefined;
  #closed = false;

  constructor(process: DiskOperationRunner, path: string, content: FileContent, writable: boolean, durable: boolean) {
    this.#runner = process;
    this.path = path;
    this.#content = content;
    this.#writable = writable;
    this.#durable = durable;
  }

  async read(target: Uint8Array, offset: number): Promise<number> {
    assert(!this.#closed, `${this.path}: read after close`);
    this.#pendingReads++;
    try {
      return await this.#runner.perform<number>({
        kind: 'read',
        path: this.path,
        apply: place => place.content(this.#content).read(target, offset),
      });
    } finally {
      this.#pendingReads--;
    }
  }

  async write(pieces: readonly Uint8Array[], offset: number): Promise<void> {
    const size = pieces.reduce((sum, piece) => sum + piece.length, 0);
    let sequence = 0;
    await this.#performExclusively<void>({
      kind: 'write',
      path: this.path,
      size,
      apply: ({ disk, content: map }, allowed) => {
        this.#checkWritable();
        const content = map(this.#content);
        const space = disk.capacity === Infinity ? Infinity : disk.capacity - disk.usedBytes + content.size - offset;
        const fits = Math.min(allowed, Math.max(space, Math.min(size, content.size - offset), 0));
        sequence = content.write(firstBytes(pieces, fits === size ? size : sectorAlignedSize(offset, fits)), offset);
        if (fits < allowed) throw simulatedError('ENOSPC', this.path);
      },
      onSuccess: () => {
        if (this.#durable) this.#content.markDurableWrite(sequence, offset, size);
      },
      onIoError: () => {
        if (this.#durable) this.#content.syncFailed(sequence);
      },
    });
  }

  async sync(): Promise<void> {
    await this.#performExclusively<number>({
      kind: 'sync',
      path: this.path,
      apply: place => place.content(this.#content).lastChange,
      onSuccess: sequence => this.#content.markSynced(sequence),
      onIoError: () => this.#content.syncFailed(this.#content.lastChange),
    });
  }

  truncate(size: number): Promise<void> {
    return this.#performExclusively<void>({
      kind: 'truncate',
      path: this.path,
      apply: ({ disk, content: map }) => {
        this.#checkWritable();
        const content = map(this.#content);
        const growth = size - content.size;
        if (growth > 0 && disk.usedBytes + growth > disk.capacity) throw simulatedError('ENOSPC', this.path);
        content.truncate(size);
      },
    });
  }

  size(): Promise<number> {
    return this.#performExclusively<number>({
      kind: 'size',
      path: this.path,
      apply: place => place.content(this.#content).size,
    });
  }

  isInPlace(): Promise<boolean> {
    const { directory, name } = splitPath(resolvePath(this.path));
    return Promise.resolve(this.#runner.disk.directory(directory)?.get(name) === this.#content);
  }

  blocking(): BlockingFile {
    const { path } = this;
    const { disk } = this.#runner;
    const content = this.#content;
    const begin = (kind: OperationKind): void => {
      const code = this.#closed ? 'OTHER' : this.#runner.nextFault(kind, path);
      if (code !== undefined) throw simulatedError(code, path);
    };
    const write = (source: Uint8Array, offset: number): void => {
      const growth = offset + source.length - content.size;
      if (growth > 0 && disk.usedBytes + growth > disk.capacity) throw simulatedError('ENOSPC', path);
      // A failed write still stores its first sector.
      if (!this.#closed) content.write([source.subarray(0, SECTOR_SIZE)], offset);
      begin('write');
      content.write([source], offset);
    };
    return this.#runner.share(path, {
      read: (target, offset) => {
        begin('read');
        target.fill(0, content.read(target, offset));
        this.#runner.afterRead(target);
      },
      write,
      truncate(size) {
        begin('truncate');
        content.truncate(size);
      },
      freeBytes: () => disk.capacity - disk.usedBytes,
    });
  }

  async close(): Promise<void> {
    assert(this.#pendingReads === 0, `${this.path}: close during a read`);
    const closing = this.#performExclusively<void>({ kind: 'close', path: this.path, apply: () => {} });
    this.#closed = true;
    await closing;
  }

  async #performExclusively<Result>(operation: DiskOperation<Result>): Promise<Result> {
    assert(!this.#closed, `${this.path}: ${operation.kind} after close`);
    assert(this.#currentOperation === undefined, `${this.path}: ${operation.kind} during ${this.#currentOperation}`);
    this.#currentOperation = operation.kind;
    try {
      return await this.#runner.perform(operation);
    } finally {
      this.#currentOperation = undefined;
    }
  }

  #checkWritable(): void {
    if (!this.#writable) throw simulatedError('OTHER', this.path, 'it is open for reading only');
  }
}

/** Rounds the size of a write at `offset` down, so that the write ends on a sector boundary. */
function sectorAlignedSize(offset: number, size: number): number {
  return Math.max(0, size - ((offset + size) % SECTOR_SIZE));
}

function firstBytes(pieces: readonly Uint8Array[], size: number): Uint8Array[] {
  const first: Uint8Array[] = [];
  let left = size;
  for (const piece of pieces) {
    if (left === 0) break;
    const part = piece.subarray(0, left);
    first.push(part);
    left -= part.length;
  }
  return first;
}
