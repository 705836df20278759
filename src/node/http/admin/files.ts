/** Downloads and uploads databases as SQLite files. */

import type { IncomingMessage } from 'node:http';
import { ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_IOERR_LEADERSHIP_LOST, SQLITE_IOERR_NOT_LEADER } from '../../../base/lib/sqlite-codes.ts';
import { UnreadResponse, UPLOAD_CHUNK_BYTES, type Engine } from '../../../core/engine/index.ts';
import { RequestReservation, type HttpMemoryBudget } from '../body.ts';
import { searchParamsOf, READ_TOKEN_HEADER, sendChunk, sendText, type HttpExchange } from '../exchange.ts';
import { HttpFailure, uploadInterruptedError } from '../failure.ts';
import { waitUntilSendable } from '../statement.ts';

const DOWNLOAD_CHUNK_BYTES = 256 * 1024;
/** The errors for a lost leader. If one occurs before the last chunk of an upload, the database is still empty. */
const LEADER_LOST_CODES: readonly number[] = [SQLITE_IOERR_LEADERSHIP_LOST, SQLITE_IOERR_NOT_LEADER];

/** Sends the committed content of a database without blocking writes. */
export async function sendFile(
  { request, response, user }: HttpExchange,
  engine: Engine,
  database: string,
): Promise<void> {
  await new Promise<void>(resolve => engine.whenCurrent(resolve, database));
  await waitUntilSendable(engine);
  const image = engine.pinImage(database, user);
  if (image === undefined) throw new HttpFailure('NOT_FOUND', 'no such database', 404);
  try {
    response.writeHead(200, { 'content-type': 'application/vnd.sqlite3', 'content-length': image.size });
    if (request.method === 'HEAD') return void response.end();
    const writer = new ByteWriter(DOWNLOAD_CHUNK_BYTES);
    const unread = new UnreadResponse(engine.unread, () => response.destroy());
    for (const page of image.plainPages()) {
      writer.raw(page);
      if (writer.offset >= DOWNLOAD_CHUNK_BYTES) await sendChunk(response, writer, unread);
    }
    await sendChunk(response, writer, unread);
    response.end();
  } finally {
    image.release();
  }
}

/** The warning for a client that uploads a file in WAL mode. */
const WAL_NOTE =
  'note: the file is in WAL mode. If an application has it open or was killed, its latest changes are in ' +
  'the -wal file and were\nnot uploaded. "dqlite-node import" reads both files. Alternatively, stop the ' +
  'application, run "PRAGMA wal_checkpoint(TRUNCATE)"\nwith sqlite3, and upload the file again with ' +
  '?replace appended to the URL.\n';

/** Streams an uploaded file into an empty database. With `?replace`, it replaces the existing content. */
export async function receiveFile(
  exchange: HttpExchange,
  engine: Engine,
  memory: HttpMemoryBudget,
  database: string,
): Promise<void> {
  const { request, response, user, readToken } = exchange;
  const replacesContent = hasReplaceParameter(exchange);
  const upload = engine.beginUpload(database, user, replacesContent);
  upload.rejectsIndexProblems = !replacesContent;
  const held = new RequestReservation(memory, () => response.destroy());
  let size = 0;
  try {
    for await (const { piece, isLast } of chunksOf(request, held)) {
      size += piece.length;
      await new Promise<void>((resolve, reject) =>
        upload.add(piece, isLast, error => {
          if (error === undefined) resolve();
          else reject(isLast || !LEADER_LOST_CODES.includes(error.code) ? error : uploadInterruptedError());
        }),
      );
    }
  } finally {
    held.release();
    upload.close();
  }
  response.setHeader(READ_TOKEN_HEADER, readToken());
  const warnings = upload.indexProblems.map(problem => `warning: ${problem}\n`).join('');
  sendText(exchange, 201, `${size} bytes\n${warnings}${upload.isWalMode ? WAL_NOTE : ''}`);
}

function hasReplaceParameter(exchange: HttpExchange): boolean {
  const value = searchParamsOf(exchange).get('replace');
  return value !== null && value !== '0' && value !== 'false';
}

/** Splits the request body into chunks for the engine. Each chunk is valid only until the next one is requested. */
async function* chunksOf(
  request: IncomingMessage,
  held: RequestReservation,
): AsyncGenerator<{ piece: Buffer; isLast: boolean }> {
  held.grow(UPLOAD_CHUNK_BYTES);
  const buffer = Buffer.allocUnsafe(UPLOAD_CHUNK_BYTES);
  let length = 0;
  for await (const bytes of request.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    held.grow(0);
    for (let taken = 0; taken < bytes.length;) {
      if (length === buffer.length) {
        held.complete();
        yield { piece: buffer, isLast: false };
        length = 0;
      }
      const count = bytes.copy(buffer, length, taken);
      length += count;
      taken += count;
    }
  }
  held.complete();
  yield { piece: buffer.subarray(0, length), isLast: true };
}
