/** A worker thread that opens a database with the synchronous driver, and runs the steps of the other client. */

import { once } from 'node:events';
import { parentPort, Worker, workerData } from 'node:worker_threads';
import Database from '../../src/drivers/sync/index.ts';
import type { Answer } from './reference.ts';
import { syncSubject, type Subject } from './subjects.ts';
import type { Step } from './workload.ts';

type Request = { readonly open: string } | { readonly script: string } | { readonly step: Step };

/** Starts the thread. Returns a function that opens a database there. The environment names the node. */
export function startSibling(): (file: string) => Promise<Subject> {
  const worker = new Worker(new URL(import.meta.url), { workerData: 'sibling' });
  const ask = async (request: Request): Promise<Answer> => {
    worker.postMessage(request);
    return ((await once(worker, 'message')) as [Answer])[0];
  };
  return async file => {
    await ask({ open: file });
    return { run: step => ask({ step }), script: script => ask({ script }), close: async () => {} };
  };
}

if (workerData === 'sibling') {
  let db: InstanceType<typeof Database> | undefined;
  let subject: Subject;
  const answer = async (request: Request): Promise<Answer> => {
    if ('step' in request) return subject.run(request.step);
    if ('script' in request) db!.exec(request.script);
    else {
      db?.close();
      subject = syncSubject((db = new Database(request.open, { timeout: 60_000 })));
    }
    return {};
  };
  parentPort!.on('message', (request: Request) => void answer(request).then(one => parentPort!.postMessage(one)));
}
