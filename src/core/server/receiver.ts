/** Handles UPLOAD: receives an SQLite file, one chunk per request (wire spec section 3.23). */

import { bytesKey, nameError, SqlError, type Engine, type Upload } from '../engine/index.ts';
import type { Epoch } from '../../protocol/lease/index.ts';
import { SQLITE_CANTOPEN } from '../../base/lib/sqlite-codes.ts';
import { uploadOption, type WireRequest } from '../../protocol/wire/index.ts';

export class FileReceiver {
  readonly #engine: Engine;
  readonly #user: string;
  /** Undefined between two files. */
  #upload: Upload | undefined = undefined;

  /** `user` is the identity that the client's permissions are granted to. */
  constructor(engine: Engine, user: string) {
    this.#engine = engine;
    this.#user = user;
  }

  get isReceiving(): boolean {
    return this.#upload !== undefined;
  }

  /** Takes a chunk. Calls back, possibly synchronously, when the client may send the next one. Throws SqlError. */
  add(
    { name, options, content }: Extract<WireRequest, { kind: 'upload' }>,
    epoch: Epoch | undefined,
    answer: (error: SqlError | undefined) => void,
  ): void {
    const problem = nameError(name);
    if (problem !== undefined) throw new SqlError(SQLITE_CANTOPEN, problem);
    const isLast = (options & uploadOption.last) !== 0;
    this.#upload ??= this.#engine.upload(bytesKey(name), this.#user, (options & uploadOption.replace) !== 0, epoch);
    this.#upload.add(content, isLast, error => {
      if (isLast || error !== undefined) this.close();
      answer(error);
    });
  }

  /** Ends the upload, if it is not complete. */
  close(): void {
    this.#upload?.close();
    this.#upload = undefined;
  }
}
