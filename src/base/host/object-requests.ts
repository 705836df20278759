/** Represents `ObjectStore` calls, results and errors as plain data, to send them to another process or thread. */

import { DqliteError, messageOf, type ErrorCode } from '../lib/errors.ts';
import { FileError } from './types.ts';
import type { ByteRange, FileErrorCode, ListedObject, ListOptions, ObjectStore, WriteOptions } from './types.ts';

export type ObjectStoreRequest =
  | { readonly kind: 'list'; readonly directory: string; readonly options: ListOptions }
  | { readonly kind: 'read'; readonly name: string; readonly range: ByteRange | undefined }
  | { readonly kind: 'write'; readonly name: string; readonly options: WriteOptions | undefined }
  | { readonly kind: 'create'; readonly name: string }
  | { readonly kind: 'remove'; readonly names: readonly string[] };

export interface ObjectStoreResult {
  readonly listed?: ListedObject[] | undefined;
  /** The content of an object that was read. */
  readonly bytes?: Uint8Array | undefined;
  readonly isCreated?: boolean | undefined;
}

export type ObjectFailure =
  | { readonly code: FileErrorCode; readonly message: string; readonly path: string }
  | { readonly code: ErrorCode; readonly message: string; readonly hint: string | undefined };

/** Sends a request to the remote store. `body` is the object's content for `write` and `create`. */
type SendObjectRequest = (request: ObjectStoreRequest, body?: Uint8Array) => Promise<ObjectStoreResult>;

/** Caps Infinity, which JSON cannot represent. */
const capInfinity = (number: number): number => Math.min(number, Number.MAX_SAFE_INTEGER);

export class RemoteObjectStore implements ObjectStore {
  readonly name: string;
  readonly #send: SendObjectRequest;

  constructor(name: string, send: SendObjectRequest) {
    this.name = name;
    this.#send = send;
  }

  async list(directory: string, { limit = Infinity, ...options }: ListOptions = {}): Promise<ListedObject[]> {
    return (await this.#send({ kind: 'list', directory, options: { ...options, limit: capInfinity(limit) } })).listed!;
  }

  async read(name: string, range?: ByteRange): Promise<Uint8Array | undefined> {
    const finiteRange = range && { offset: range.offset, size: capInfinity(range.size) };
    return (await this.#send({ kind: 'read', name, range: finiteRange })).bytes;
  }

  async write(name: string, bytes: Uint8Array, options?: WriteOptions): Promise<void> {
    await this.#send({ kind: 'write', name, options }, bytes);
  }

  async create(name: string, bytes: Uint8Array): Promise<boolean> {
    return (await this.#send({ kind: 'create', name }, bytes)).isCreated!;
  }

  async remove(names: readonly string[]): Promise<void> {
    await this.#send({ kind: 'remove', names });
  }
}

export async function performObjectRequest(
  objects: ObjectStore,
  request: ObjectStoreRequest,
  body: Uint8Array | undefined,
): Promise<ObjectStoreResult> {
  if (request.kind === 'list') return { listed: await objects.list(request.directory, request.options) };
  if (request.kind === 'read') return { bytes: await objects.read(request.name, request.range) };
  if (request.kind === 'create') return { isCreated: await objects.create(request.name, body!) };
  if (request.kind === 'write') await objects.write(request.name, body!, request.options);
  else await objects.remove(request.names);
  return {};
}

export function toObjectFailure(error: unknown): ObjectFailure {
  const message = messageOf(error);
  if (error instanceof FileError) return { message, code: error.code, path: error.path };
  const { code = 'IO', hint } = error instanceof DqliteError ? error : {};
  return { message, code, hint };
}

export const fromObjectFailure = (failure: ObjectFailure): Error =>
  'path' in failure
    ? new FileError(failure.code, failure.path, failure.message)
    : new DqliteError(failure.code, failure.message, { hint: failure.hint });
