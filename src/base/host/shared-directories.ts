/**
 * Lets a thread access archive directories through its parent thread. A terminated thread cannot reap its helper process
 * (`isolated-directory.ts`), which would then remain as a zombie.
 */

import type { MessagePort } from 'node:worker_threads';
import { fromObjectFailure, toObjectFailure, performObjectRequest, RemoteObjectStore } from './object-requests.ts';
import type { ObjectFailure, ObjectStoreRequest, ObjectStoreResult } from './object-requests.ts';
import { Rpc } from './rpc.ts';
import type { ObjectStore, ThreadPort } from './types.ts';

interface DirectoryService {
  /** Returns the error as data, because an RPC would lose the class of a FileError. */
  perform(
    directory: string,
    request: ObjectStoreRequest,
    body: Uint8Array | undefined,
  ): Promise<ObjectStoreResult | { failure: ObjectFailure }>;
}

function resultTransferables(value: unknown): ArrayBuffer[] {
  const { bytes } = value as ObjectStoreResult;
  return bytes === undefined ? [] : [bytes.buffer as ArrayBuffer];
}

const senderOf = (port: MessagePort): ThreadPort => ({
  post: (message, transferred) => port.postMessage(message, transferred as ArrayBuffer[]),
});

/** Serves a child thread's directory requests in the parent thread. Returns a function that cancels those requests. */
export function shareDirectories(port: MessagePort, open: (directory: string) => Promise<ObjectStore>): () => void {
  const stores = new Map<string, Promise<ObjectStore>>();
  const receive = new Rpc(senderOf(port), resultTransferables).serve<DirectoryService>({
    async perform(directory, request, body) {
      try {
        if (!stores.has(directory)) stores.set(directory, open(directory));
        return await performObjectRequest(await stores.get(directory)!, request, body);
      } catch (error) {
        return { failure: toObjectFailure(error) };
      }
    },
  });
  port.on('message', receive).unref();
  return () => {
    port.close();
    for (const store of stores.values()) store.then(objects => objects.close?.()).catch(() => {});
    stores.clear();
  };
}

/** Returns a function with which a child thread opens a directory through its parent thread. */
export function useSharedDirectories(port: MessagePort): (directory: string) => ObjectStore {
  const parent = new Rpc<DirectoryService>(senderOf(port));
  port.on('message', parent.receive);
  return directory =>
    new RemoteObjectStore(directory, async (request, body) => {
      const result = await parent.call('perform', directory, request, body);
      if ('failure' in result) throw fromObjectFailure(result.failure);
      return result;
    });
}
