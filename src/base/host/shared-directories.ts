/**
 * Lets a thread access archive directories through its parent thread. A thread that is terminated cannot reap a helper
 * process of its own (`isolated-folder.ts`), so each one would leave a zombie.
 */

import type { MessagePort } from 'node:worker_threads';
import {
  errorOf,
  failureOf,
  perform,
  RequestedObjects,
  type ObjectFailure,
  type ObjectStoreRequest,
  type Result,
} from './object-requests.ts';
import { Rpc } from './rpc.ts';
import type { Objects } from './types.ts';

interface Lender {
  /** Returns the error as data, because an RPC would lose the class of a FileError. */
  perform(
    folder: string,
    request: ObjectStoreRequest,
    body: Uint8Array | undefined,
  ): Promise<Result | { failure: ObjectFailure }>;
}

function bytesOfResult(value: unknown): ArrayBuffer[] {
  const { bytes } = value as Result;
  return bytes === undefined ? [] : [bytes.buffer as ArrayBuffer];
}

/** The parent's side. Returns a function that cancels the thread's requests. */
export function shareDirectories(port: MessagePort, open: (folder: string) => Promise<Objects>): () => void {
  const stores = new Map<string, Promise<Objects>>();
  const receive = new Rpc({ post: port.postMessage.bind(port) }, bytesOfResult).serve<Lender>({
    async perform(folder, request, body) {
      try {
        if (!stores.has(folder)) stores.set(folder, open(folder));
        return await perform(await stores.get(folder)!, request, body);
      } catch (error) {
        return { failure: failureOf(error) };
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

/** The thread's side. Returns a function that opens a directory. */
export function useSharedDirectories(port: MessagePort): (folder: string) => Objects {
  const lender = new Rpc<Lender>({ post: port.postMessage.bind(port) });
  port.on('message', lender.receive);
  return folder =>
    new RequestedObjects(folder, async (request, body) => {
      const result = await lender.call('perform', folder, request, body);
      if ('failure' in result) throw errorOf(result.failure);
      return result;
    });
}
