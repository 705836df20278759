/** The worker thread that holds a restore point and answers queries about it (`node/history-thread.ts`). */

import { Rpc, type ThreadMain } from '../../base/host/index.ts';
import { firstRows } from '../index.ts';
import { FeedReplays } from './feed-replays.ts';
import { historyPage, rowsPage } from './history-pages.ts';
import { openEntry, type PastEntry } from './history.ts';
import type { PastOptions, PastPlace } from './locate.ts';
import {
  restorePointText,
  type RestorePointText,
  type RestorePointTask,
  type RevertTask,
  type RestorePointCallbacks,
  type RestorePointMethods,
} from './restore-point-tasks.ts';
import { listChanges, openPast, type Past } from './restore-point.ts';

/** The minimum interval between progress messages. */
const PROGRESS_INTERVAL_MS = 300;
/** The number of recent changes to return, which is enough to fill one page of the console. */
const MAX_CHANGES = 30;

type ArchiveSourceOptions = Omit<PastOptions, 'archive'> & { readonly archive: PastPlace };

export const main: ThreadMain = (port, { clock }) => {
  const node = new Rpc<RestorePointCallbacks>(port);
  let lastProgressMs = -Infinity;
  const onProgress = (entry: number, last: number): void => {
    const nowMs = clock.monotonicMs();
    if (nowMs - lastProgressMs < PROGRESS_INTERVAL_MS) return;
    lastProgressMs = nowMs;
    node.send('progress', { entry, last });
  };
  let opened: Promise<Past> | undefined;
  let restored: RestorePointText | undefined;
  // History, rows and revert tasks each open their own restore points. Running one task at a time bounds their memory.
  let queue: Promise<unknown> = Promise.resolve();
  const enqueue = (work: () => Promise<string>): Promise<string> => {
    const result = queue.then(work);
    queue = result.catch(() => {});
    return result;
  };
  const answer = async (task: RestorePointTask, options: PastOptions): Promise<string> => {
    const { database } = task;
    if (task.kind === 'changes') return JSON.stringify(await latestChanges(options, database));
    if (task.kind === 'history') return enqueue(() => historyPage(options, task));
    if (task.kind === 'rows') return enqueue(() => withEntry(options, task, entry => rowsPage(entry, task)));
    if (task.kind === 'revert') return enqueue(() => withEntry(options, task, entry => runRevertTask(entry, task)));
    opened ??= openPast({ ...options, onProgress });
    const past = await opened;
    restored = restorePointText(past.at);
    const point = { entry: past.entry, ...(restored !== past.entry && { at: restored }) };
    switch (task.kind) {
      case 'read': {
        const { host, servers } = past.access(database);
        return JSON.stringify(await firstRows(host, servers, database, task.sql));
      }
      case 'compare': {
        const changes = await past.changesSince(database);
        const { differences, notes, refusal } = await past.preview(database, task);
        return JSON.stringify({ ...point, changes, tables: differences, ...(notes.length > 0 && { notes }), refusal });
      }
      case 'undo':
        return JSON.stringify({ ...point, notes: await past.undo(database, task) });
    }
  };
  const replays = new FeedReplays();
  const withKeys = (options: ArchiveSourceOptions, hasCallback: boolean): PastOptions =>
    hasCallback ? { ...options, archive: { ...options.archive, keys: () => node.call('keys') } } : options;
  return node.serve<RestorePointMethods<ArchiveSourceOptions>>({
    async ask(task, point, options, hasKeyCallback) {
      const at = typeof point === 'string' ? new Date(point) : point;
      return { json: await answer(task, { ...withKeys(options, hasKeyCallback), at }), at: restored };
    },
    replay: (task, options, hasKeyCallback) => replays.next(withKeys(options, hasKeyCallback), task),
  });
};

async function withEntry(
  options: PastOptions,
  { database, entry }: { readonly database: string; readonly entry: number },
  use: (entry: PastEntry) => Promise<string>,
): Promise<string> {
  const opened = await openEntry(options, database, entry);
  return use(opened).finally(() => opened.close());
}

async function runRevertTask(opened: PastEntry, task: RevertTask): Promise<string> {
  const { entry } = opened;
  if (!task.isPreview) return JSON.stringify({ entry, notes: await opened.revert(task) });
  const { differences, notes, refusal } = await opened.preview(task);
  return JSON.stringify({ entry, tables: differences, ...(notes.length > 0 && { notes }), refusal });
}

async function latestChanges(options: PastOptions, database: string): Promise<object[]> {
  const found: object[] = [];
  for await (const { entry, timeMs, pages } of listChanges(options, database)) {
    found.push({ entry, at: new Date(timeMs).toISOString(), pages });
    if (found.length === MAX_CHANGES) break;
  }
  return found;
}
