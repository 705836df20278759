/** Streams a database and every change to it from a node on this machine (wire spec section 3.26). */

import type { Net } from '../../../base/host/types.ts';
import { encodeUtf8, uint32At } from '../../../base/lib/bytes.ts';
import { WireConnection } from '../../../client/internal.ts';
import {
  mirrorOption,
  decodeResponse,
  encodeRequest,
  FETCH_FLAG,
  type WireResponse,
} from '../../../protocol/wire/index.ts';

const CONNECT_TIMEOUT_MS = 2000;

export type MirrorUpdate = Omit<Extract<WireResponse, { kind: 'copy' }>, 'kind' | 'options'> & {
  /** True for the last message of an update. Only then do the pages form a consistent version. */
  readonly isLast: boolean;
  /** If true, the schema may have changed even though the schema cookie has not. */
  readonly hasNewSchema: boolean;
  /** Set for a partial mirror: the pages that have changed since the last update. */
  readonly changed?: readonly number[] | 'all';
};

export interface MirrorRequest {
  readonly database: string;
  /** The largest database that the node sends whole, as a multiple of the page size. A larger one is mirrored partially. */
  readonly maxBytes: number;
}

/** Splits the body of a partial update into the list of changed pages and the pages that follow it. */
function partialUpdateOf(bytes: Uint8Array): Pick<MirrorUpdate, 'changed' | 'pages'> {
  const numbers = Array.from({ length: uint32At(bytes, 0) }, (_, i) => uint32At(bytes, 8 + 8 * i));
  return { changed: numbers[0] === 0 ? 'all' : numbers, pages: bytes.subarray(8 + 8 * numbers.length) };
}

export interface MirrorReceiver {
  onUpdate(pages: MirrorUpdate): void;
  onRejected(): void;
  /** Called when the stream ends or fails to start. */
  onEnd(): void;
}

export class MirrorStream {
  readonly #connection: WireConnection;

  private constructor(connection: WireConnection) {
    this.#connection = connection;
  }

  /** Rejects with DqliteError if the node is unreachable. */
  static async open(
    net: Net,
    address: string,
    { database, maxBytes }: MirrorRequest,
    receiver: MirrorReceiver,
  ): Promise<MirrorStream> {
    const connection = await WireConnection.open(net, address, CONNECT_TIMEOUT_MS);
    encodeRequest(connection.writer, { kind: 'follow', name: encodeUtf8(database), maxBytes });
    connection.submit({
      message: ({ type, schema, body }) => {
        const response = decodeResponse(type, schema, body);
        if (response.kind !== 'copy') {
          receiver.onRejected();
          connection.close();
          return true;
        }
        const { kind: _kind, options, ...update } = response;
        const isLast = (options & mirrorOption.last) !== 0;
        const partial = (options & mirrorOption.partial) === 0 ? undefined : partialUpdateOf(update.pages);
        receiver.onUpdate({ ...update, ...partial, isLast, hasNewSchema: (options & mirrorOption.newSchema) !== 0 });
        return false;
      },
      broken: () => receiver.onEnd(),
    });
    return new MirrorStream(connection);
  }

  /** Asks the node to send an update as soon as it has applied this log index. */
  requestUpdateAt(index: number): void {
    this.#connection.writer.uint64(BigInt(index));
    this.#connection.sendOneWay();
  }

  /** Asks the node to include consecutive pages in its next update. Only a partial mirror may call this. */
  fetch(page: number, count: number): void {
    this.#connection.writer.uint64((BigInt(FETCH_FLAG + count) << 32n) | BigInt(page));
    this.#connection.sendOneWay();
  }

  close(): void {
    this.#connection.close();
  }
}
