/** Worker threads. `dqlite-node-thread.ts` is the entry point of each. */

import { existsSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { fileURLToPath } from 'node:url';
import { MessageChannel, receiveMessageOnPort, Worker } from 'node:worker_threads';
import type { MessagePort, Transferable, WorkerOptions } from 'node:worker_threads';
import { isError, DqliteError, messageOf } from '../lib/errors.ts';
import type { Environment } from '../lib/environment.ts';
import { currentEntryPoint, type EntryPoint } from '../lib/setting-names.ts';
import { applicationEnv } from './application-env.ts';
import { shareDirectories } from './shared-directories.ts';
import { cpuTimeMs, lowerPriority } from './cpu-time.ts';
import { checkWorkingDirectory, watchReadable } from './file-checks.ts';
import { checkInstallation, checkInstalledVersion, runningRelease, watchInstallation } from './installation.ts';
import type { RunningRelease } from './installation.ts';
import { cpuLimit } from './process-limits.ts';
import { errorCodeOf } from './system-text.ts';
import { threadOptions, withoutRejectedOption } from './thread-options.ts';
import { processReadPermits, sampleThreadPool, WORKER_NAME } from './thread-pool.ts';
import type { ObjectStore, Thread, ThreadHandlers, ThreadPoolState, ThreadProgram, Threads } from './types.ts';

export interface ThreadStartData {
  readonly release: RunningRelease;
  readonly programUrl: string;
  /** Carries the program's messages. Node.js and other tools post their own on a worker's default port. */
  readonly port: MessagePort;
  readonly isBackground: boolean;
  /** The application's variables. A thread inherits those of the process, not those of a test's sandbox. */
  readonly env: Environment;
  readonly entryPoint: EntryPoint;
  /** Shared memory that receives the thread's operating system id, once the thread has loaded its program. */
  readonly osThreadId: Int32Array;
  /** See `ThreadProgram.borrowsDirectories`. */
  readonly directories: MessagePort | undefined;
}

/**
 * Lowers the 512 MiB of address space that Node.js reserves for each thread's compiled JavaScript. Newer releases count it
 * toward `ulimit -d`, which can crash the process when a thread starts. SQLite's code is stored elsewhere.
 */
const CODE_RANGE_MIB = 64;
/** Caps the young generation, which V8 otherwise grows to 48 MiB or more in a busy thread. */
const SMALL_HEAP_LIMITS = { maxYoungGenerationSizeMb: 6 };

/** The entry point of worker threads. A bundler must emit this file next to the bundle. */
const ENTRY_MODULE = './dqlite-node-thread.js';

export class NodejsThreads implements Threads {
  readonly #openDirectory: ((directory: string) => Promise<ObjectStore>) | undefined;
  #cores: number | undefined = undefined;

  constructor(openDirectory?: (directory: string) => Promise<ObjectStore>) {
    this.#openDirectory = openDirectory;
  }

  get cores(): number {
    return (this.#cores ??= Math.min(availableParallelism(), cpuLimit()));
  }

  samplePool(): ThreadPoolState {
    return sampleThreadPool();
  }

  watchPrerequisites(): () => Promise<void> {
    // A CommonJS bundle has no `import.meta.url`.
    const isFile = (import.meta.url as string | undefined)?.startsWith('file:');
    const checkEntry = watchReadable(isFile ? [fileURLToPath(new URL(ENTRY_MODULE, import.meta.url))] : []);
    const checkModules = watchInstallation();
    return () => checkModules().then(checkEntry).then(checkWorkingDirectory);
  }

  start(program: ThreadProgram, handlers: ThreadHandlers): Thread {
    const { module, isBackground = false, hasSmallHeap = false, keepsProcess = false } = program;
    const osThreadId = new Int32Array(new SharedArrayBuffer(4));
    const open = program.borrowsDirectories === true ? this.#openDirectory : undefined;
    const channel = open && new MessageChannel();
    const { port1: port, port2: threadPort } = new MessageChannel();
    const workerData: ThreadStartData = {
      release: runningRelease(),
      programUrl: module,
      port: threadPort,
      isBackground,
      env: { ...applicationEnv() },
      entryPoint: currentEntryPoint(),
      osThreadId,
      directories: channel?.port2,
    };
    const worker = newWorker({
      name: WORKER_NAME,
      workerData,
      transferList: channel === undefined ? [threadPort] : [threadPort, channel.port2],
      resourceLimits: { codeRangeSizeMb: CODE_RANGE_MIB, ...(hasSmallHeap && SMALL_HEAP_LIMITS) },
    });
    const stopSharing = open && shareDirectories(channel!.port1, open);
    let failure: Error | undefined;
    port.on('message', (message: unknown) => handlers.received(message)).unref();
    worker.on('error', error => {
      failure = threadFailure(error, Atomics.load(osThreadId, 0) !== 0);
    });
    worker.on('exit', () => {
      // Node.js delivers a thread's last messages before this event only on the default port.
      for (let last; (last = receiveMessageOnPort(port)) !== undefined;) handlers.received(last.message);
      port.close();
      stopSharing?.();
      handlers.ended(failure);
    });
    if (!keepsProcess) worker.unref();
    return {
      id: worker.threadId,
      post: (message, transferred) => port.postMessage(message, transferred as Transferable[]),
      setKeepsProcess: keeps => (keeps ? worker.ref() : worker.unref()),
      stop: () => {
        stopSharing?.();
        void worker.terminate();
      },
      computedMs: () => cpuTimeMs(Atomics.load(osThreadId, 0)),
      lowerPriority: () => lowerPriority(Atomics.load(osThreadId, 0)),
    };
  }
}

/** Returns the entry point of threads and helper processes. Throws DqliteError CONFIGURATION if it is missing. */
export function entryModuleUrl(): URL {
  const first = new URL(ENTRY_MODULE, import.meta.url);
  if (!existsSync(first)) {
    throw new DqliteError(
      'CONFIGURATION',
      `${fileURLToPath(first)} is missing: it is the entry point of dqlite-node's worker threads`,
      {
        hint: 'configure your bundler to emit this file: see "Bundlers" in docs/guides/embedding.md',
      },
    );
  }
  return first;
}

function newWorker(options: WorkerOptions): Worker {
  checkInstalledVersion();
  const first = entryModuleUrl();
  let inherited = threadOptions(process);
  for (;;) {
    try {
      const own = inherited && { execArgv: [], env: { ...process.env, NODE_OPTIONS: inherited.join(' ') } };
      // The permits must exist before the thread does, or its node would get its own.
      processReadPermits();
      return new Worker(first, { ...options, ...own });
    } catch (error) {
      inherited = inherited && withoutRejectedOption(inherited, error);
      if (inherited === undefined) throw workerStartError(error);
    }
  }
}

/** An unfinished installation can make loading fail in any way, so report the cause instead. */
function threadFailure(error: unknown, hasLoaded: boolean): Error {
  try {
    if (!hasLoaded) checkInstallation();
  } catch (cause) {
    return cause as DqliteError;
  }
  return isError(error) ? error : new Error(String(error));
}

function workerStartError(error: unknown): unknown {
  if (errorCodeOf(error) !== 'ERR_ACCESS_DENIED') return error;
  return new DqliteError('CONFIGURATION', `this process is not allowed to start worker threads: ${messageOf(error)}`, {
    cause: error,
    hint: 'start Node.js without the permission model, which a node does not support. Other uses need --allow-worker',
  });
}
