/** The worker thread that holds a restore point and answers queries about it (`node/history-thread.ts`). */

import { Rpc, type ThreadMain } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { Change } from '../archive/index.ts';
import { exportCsv, firstRows } from '../index.ts';
import { FeedReplays } from './feed-replays.ts';
import { HistoryGuard, type CheckedRanges } from './history-guard.ts';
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
import type { ChangeJson, PreviewJson, UndoJson } from './results.ts';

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
  const answer = async (task: RestorePointTask, options: PastOptions, guard: HistoryGuard): Promise<string> => {
    const { database } = task;
    if (task.kind === 'changes') return JSON.stringify(await latestChanges(options, database, guard));
    if (task.kind === 'history') return enqueue(() => historyPage(options, task, guard));
    if (task.kind === 'rows') return enqueue(() => withEntry(options, task, guard, entry => rowsPage(entry, task)));
    if (task.kind === 'revert')
      return enqueue(() => withEntry(options, task, guard, entry => runRevertTask(entry, task)));
    opened ??= openPast({ ...options, onProgress }).catch((error: unknown) => {
      // The archive may have the restore point by the next request.
      opened = undefined;
      throw error;
    });
    const past = await opened;
    restored = restorePointText(past.at);
    await guard.check(past.at);
    return runAtRestorePoint(past, task);
  };
  const checked: CheckedRanges = new Map();
  const replays = new FeedReplays();
  const withKeys = (options: ArchiveSourceOptions, hasCallback: boolean): PastOptions =>
    hasCallback ? { ...options, archive: { ...options.archive, keys: () => node.call('keys') } } : options;
  return node.serve<RestorePointMethods<ArchiveSourceOptions>>({
    async ask(task, point, options, hasKeyCallback) {
      const at = typeof point === 'string' ? new Date(point) : point;
      const source = { ...withKeys(options, hasKeyCallback), at };
      const guard = new HistoryGuard(source, task.database, task.historyLimit, checked);
      return { json: await answer(task, source, guard), at: restored };
    },
    replay(task, options, hasKeyCallback) {
      const source = withKeys(options, hasKeyCallback);
      return replays.next(source, task, new HistoryGuard(source, task.database, task.historyLimit, checked));
    },
  });
};

async function runAtRestorePoint(
  past: Past,
  task: Extract<RestorePointTask, { kind: 'read' | 'compare' | 'undo' }>,
): Promise<string> {
  const { database } = task;
  // The error that `Past` throws lists the other databases.
  if (!past.databases.includes(database))
    throw new DqliteError('CONFIGURATION', `database "${database}" did not exist at the restore point`);
  const point = { entry: past.entry, ...(past.at !== past.entry && { at: restorePointText(past.at) }) };
  switch (task.kind) {
    case 'read': {
      const target = { ...past.access(database), database };
      return task.isCsv ? JSON.stringify(await exportCsv(target, task.sql)) : firstRows(target, task.sql);
    }
    case 'compare': {
      const changes = await past.changesSince(database);
      const { differences, notes, refusal, helpfulOptions } = await past.preview(database, task);
      return JSON.stringify({
        ...point,
        changes,
        tables: differences,
        ...(notes.length > 0 && { notes }),
        refusal,
        ...(helpfulOptions.length > 0 && { helpfulOptions }),
      } satisfies PreviewJson);
    }
    case 'undo':
      return JSON.stringify({ ...point, notes: await past.undo(database, task) } satisfies UndoJson);
  }
}

async function withEntry(
  options: PastOptions,
  { database, entry }: { readonly database: string; readonly entry: number },
  guard: HistoryGuard,
  use: (entry: PastEntry) => Promise<string>,
): Promise<string> {
  await guard.check(Math.max(0, entry - 1));
  const opened = await openEntry(options, database, entry);
  return use(opened).finally(() => opened.close());
}

async function runRevertTask(opened: PastEntry, task: RevertTask): Promise<string> {
  const { entry } = opened;
  if (!task.isPreview) return JSON.stringify({ entry, notes: await opened.revert(task) } satisfies UndoJson);
  const { differences, notes, warnings, refusal, helpfulOptions } = await opened.preview(task);
  return JSON.stringify({
    entry,
    tables: differences,
    ...(notes.length > 0 && { notes }),
    warnings,
    refusal,
    ...(helpfulOptions.length > 0 && { helpfulOptions }),
  } satisfies PreviewJson);
}

async function latestChanges(options: PastOptions, database: string, guard: HistoryGuard): Promise<ChangeJson[]> {
  const found: Change[] = [];
  for await (const change of listChanges(options, database)) if (found.push(change) === MAX_CHANGES) break;
  const open = found.length === 0 ? [] : found.filter(await guard.filterFrom(found.at(-1)!));
  return open.map(({ entry, timeMs, pages }) => ({ entry, at: new Date(timeMs).toISOString(), pages }));
}
