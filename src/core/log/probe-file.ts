/**
 * Makes test writes in a data directory. Creating and removing a file writes four times as much to the device as overwriting a
 * block, so an idle node keeps the removed file open and overwrites it (design rules, "Idle nodes").
 */

import { removeIfExists } from '../../base/host/index.ts';
import type { File, Files } from '../../base/host/types.ts';
import { formatFileName } from '../disk-format/index.ts';

const BLOCK = new Uint8Array(4096);
/** An occasional new file reveals faults that `canCreateFiles` cannot predict. */
const MAX_OVERWRITES = 30;

export class ProbeFile {
  readonly #files: Files;
  readonly #path: string;
  readonly #canCreateFiles: () => Promise<boolean>;
  #file: File | undefined = undefined;
  #overwrites = 0;

  constructor(files: Files, directory: string, canCreateFiles: () => Promise<boolean>) {
    this.#files = files;
    this.#path = files.join(directory, formatFileName({ kind: 'temporary', of: 'probe' }));
    this.#canCreateFiles = canCreateFiles;
  }

  /** Writes a block durably, to a new file unless the node is idle. Only one call may run at a time. */
  async write(isIdle: boolean): Promise<void> {
    const keepsFile = isIdle && (await this.#canCreateFiles());
    if (keepsFile && this.#file !== undefined && this.#overwrites++ < MAX_OVERWRITES)
      return this.#file.write([BLOCK], 0);
    await this.close();
    this.#overwrites = 0;
    try {
      this.#file = await this.#files.open(this.#path, { mode: 'create', durable: true });
      await this.#file.write([BLOCK], 0);
      await this.#file.sync();
    } finally {
      if (!keepsFile) await this.close();
      await removeIfExists(this.#files, this.#path);
    }
  }

  /** Never rejects, because nothing needs the file's content. */
  async close(): Promise<void> {
    const file = this.#file;
    this.#file = undefined;
    await file?.close().catch(() => {});
  }
}
