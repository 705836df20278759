/** Blocking access to an open file, from any thread of the process. The host implements it, and page storage uses it. */

/** Identifies an open file. It can be sent to another thread. */
export interface FileHandle {
  readonly descriptor: number;
  readonly path: string;
}

/** Methods throw `FileError`. Nothing is durable until the file's owner has synced it. */
export interface BlockingFile {
  readonly handle: FileHandle;
  /** Fills `target`. Bytes that were never written are zeros. */
  read(target: Uint8Array, offset: number): void;
  write(source: Uint8Array, offset: number): void;
  truncate(size: number): void;
  /** Returns the free space on the file system. */
  freeBytes(): number;
}

export type OpenBlockingFile = (handle: FileHandle) => BlockingFile;
