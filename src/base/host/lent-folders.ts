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
  type Failure,
  type Request,
  type Result,
} from './object-requests.ts';
import type { Objects } from './types.ts';

interface Question {
  readonly id: number;
  readonly folder: string;
  readonly request: Request;
  readonly body: Uint8Array | undefined;
}

type Answer = { readonly id: number } & ({ readonly result: Result } | { readonly failure: Failure });

/** The parent's side. Returns a function that cancels the thread's requests. */
export function lendFolders(port: MessagePort, open: (folder: string) => Promise<Objects>): () => void {
  const stores = new Map<string, Promise<Objects>>();
  const answer = async ({ id, folder, request, body }: Question): Promise<void> => {
    try {
      if (!stores.has(folder)) stores.set(folder, open(folder));
      const result = await perform(await stores.get(folder)!, request, body);
      port.postMessage({ id, result } satisfies Answer, result.bytes && [result.bytes.buffer as ArrayBuffer]);
    } catch (error) {
      port.postMessage({ id, failure: failureOf(error) } satisfies Answer);
    }
  };
  port.on('message', (question: Question) => void answer(question)).unref();
  return () => {
    port.close();
    for (const store of stores.values()) store.then(objects => objects.close?.()).catch(() => {});
    stores.clear();
  };
}

/** The thread's side. Returns a function that opens a directory. */
export function borrowFolders(port: MessagePort): (folder: string) => Objects {
  const waiting = new Map<number, (answer: Answer) => void>();
  let lastId = 0;
  port.on('message', (answer: Answer) => {
    waiting.get(answer.id)!(answer);
    waiting.delete(answer.id);
  });
  return folder =>
    new RequestedObjects(folder, async (request, body) => {
      const id = ++lastId;
      port.postMessage({ id, folder, request, body } satisfies Question);
      const answer = await new Promise<Answer>(resolve => waiting.set(id, resolve));
      if ('failure' in answer) throw errorOf(answer.failure);
      return answer.result;
    });
}
