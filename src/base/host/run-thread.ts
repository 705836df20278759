/** The startup code of each thread: loads the thread's program and passes messages to it. */

import { parentPort, workerData } from 'node:worker_threads';
import { useEntryPoint } from '../lib/setting-names.ts';
import { useEnvOf } from './application-env.ts';
import { DqliteError } from '../lib/errors.ts';
import { flushCompileCache } from './compile-cache.ts';
import { adoptRelease, checkInstallation } from './installation.ts';
import { useSharedDirectories } from './shared-directories.ts';
import { nodejsHost } from './node.ts';
import { setDirectoryOpener } from './objects.ts';
import { currentOsThreadId, lowerPriority } from './cpu-time.ts';
import { markAsWorker } from './thread-pool.ts';
import type { ThreadStartData } from './threads.ts';
import type { ThreadMain } from './types.ts';

/** Runs this thread's program. In a bundle, `bundled` supplies each program's `main` by its original file name. */
export async function runThread(bundled: Readonly<Record<string, ThreadMain>>): Promise<void> {
  if (parentPort === null) {
    const { HELPER_ARGUMENT, serveDirectory } = await import('./directory-helper.ts');
    const [, , role, directory] = process.argv;
    if (role === HELPER_ARGUMENT && directory !== undefined) return serveDirectory(directory);
    throw new DqliteError(
      'USAGE',
      "this file is the entry point of dqlite-node's worker threads and cannot be run directly",
      {
        hint: 'import "dqlite-node"',
      },
    );
  }
  const { release, programUrl, port, isBackground, env, entryPoint, osThreadId, directories } =
    workerData as ThreadStartData;
  adoptRelease(release);
  useEnvOf({ env });
  useEntryPoint(entryPoint);
  if (directories !== undefined) setDirectoryOpener(useSharedDirectories(directories));
  const name = programUrl.slice(programUrl.lastIndexOf('/') + 1);
  const main = bundled[name] ?? ((await import(programUrl)) as { readonly main: ThreadMain }).main;
  // Check after loading, because an installation may have begun meanwhile.
  checkInstallation();
  const thread = currentOsThreadId();
  Atomics.store(osThreadId, 0, thread);
  flushCompileCache();
  markAsWorker();
  if (isBackground) lowerPriority(thread);
  // Messages that arrived while the module was loading stay queued until there is a listener.
  port.on(
    'message',
    main({ post: (message, transferred) => port.postMessage(message, transferred as ArrayBuffer[]) }, nodejsHost()),
  );
}
