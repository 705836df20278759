/** Answers UPLOAD: takes an SQLite file in pieces, one a request (wire spec section 3.23). */

import { bytesKey, nameDefect, SqliteError, type Engine, type Upload } from '../engine/index.ts';
import type { Epoch } from '../../protocol/lease/index.ts';
import { SQLITE_CANTOPEN } from '../../base/lib/sqlite-codes.ts';
import { uploadOption, type Request } from '../../protocol/wire/index.ts';

export class FileReceiver {
  readonly #engine: Engine;
  readonly #user: string;
  /** Undefined between two files. */
  #upload: Upload | undefined = undefined;

  /** `user`: the name under which the client has its rights. */
  constructor(engine: Engine, user: string) {
    this.#engine = engine;
    this.#user = user;
  }

  get isReceiving(): boolean {
    return this.#upload !== undefined;
  }

  /** Takes a piece. Calls back, perhaps at once, when the client may send the next one. Throws SqliteError. */
  add(
    { name, options, content }: Extract<Request, { kind: 'upload' }>,
    epoch: Epoch | undefined,
    answer: (error: SqliteError | undefined) => void,
  ): void {
    const defect = nameDefect(name);
    if (defect !== undefined) throw new SqliteError(SQLITE_CANTOPEN, defect);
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
