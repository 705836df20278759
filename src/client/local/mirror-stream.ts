/** Streams a database and every change to it from a node on this machine (wire spec section 3.26). */

import type { Net } from '../../host/types.ts';
import { encodeUtf8 } from '../../lib/bytes.ts';
import { copyOption, decodeResponse, encodeRequest, type Response } from '../../protocol/client/index.ts';
import { ServerConnection } from '../transport/connection.ts';

const CONNECT_MS = 2000;

export type CopiedPages = Omit<Extract<Response, { kind: 'copy' }>, 'kind' | 'options'> & {
  /** True if these pages complete a consistent version. */
  readonly isLast: boolean;
  /** If true, the schema may have changed even though the schema cookie has not. */
  readonly hasNewSchema: boolean;
};

export interface CopyReceiver {
  copied(pages: CopiedPages): void;
  /** Called if the node refuses to send this database. */
  refused(): void;
  /** Called when the stream ends or fails to start. */
  ended(): void;
}

export class CopyStream {
  readonly #connection: ServerConnection;

  private constructor(connection: ServerConnection) {
    this.#connection = connection;
  }

  /** Requests a database of at most `maxBytes`. Rejects with DqliteError if the node is unreachable. */
  static async open(
    net: Net,
    address: string,
    { database, maxBytes }: { readonly database: string; readonly maxBytes: number },
    receiver: CopyReceiver,
  ): Promise<CopyStream> {
    const connection = await ServerConnection.open(net, address, CONNECT_MS);
    encodeRequest(connection.writer, { kind: 'follow', name: encodeUtf8(database), maxBytes });
    connection.submit({
      message: ({ type, schema, body }) => {
        const response = decodeResponse(type, schema, body);
        if (response.kind !== 'copy') {
          receiver.refused();
          connection.close();
          return true;
        }
        const { kind: _kind, options, ...copied } = response;
        const isLast = (options & copyOption.last) !== 0;
        receiver.copied({ ...copied, isLast, hasNewSchema: (options & copyOption.newSchema) !== 0 });
        return false;
      },
      broken: () => receiver.ended(),
    });
    return new CopyStream(connection);
  }

  /** Asks the node to send an update as soon as it has applied this log index. */
  want(index: number): void {
    this.#connection.writer.uint64(BigInt(index));
    this.#connection.tell();
  }

  close(): void {
    this.#connection.close();
  }
}
