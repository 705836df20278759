/**
 * An object store in a directory that may hang, like an NFS mount without its server. A helper process makes the file system
 * calls, because it can be killed (design rules, "Hung archives"). In this process, a hung call would occupy a worker thread
 * or the thread pool that the log needs, and Node.js waits for both when it exits.
 */

import { spawn, type ChildProcessByStdio } from 'node:child_process';
import type { Socket } from 'node:net';
import { fileURLToPath } from 'node:url';
import { DqliteError } from '../lib/errors.ts';
import { HELPER_ARGUMENT, createDirectoryStore, type HelperResponse } from './directory-helper.ts';
import type { DirectoryObjectStore } from './directory-objects.ts';
import { frameReader, writeFrame } from './frames.ts';
import { checkInstallation } from './installation.ts';
import { fromObjectFailure, performObjectRequest, RemoteObjectStore } from './object-requests.ts';
import type { ObjectStoreRequest, ObjectStoreResult } from './object-requests.ts';
import { entryModuleUrl } from './threads.ts';
import { waitAtMost } from './timers.ts';
import type { Clock, Timer } from './types.ts';

/** Requests fail if none makes progress for this long. */
const STALL_TIMEOUT_MS = 60_000;
/** An idle helper exits after this time. A witness makes a request every minute, so its helper stays running. */
const IDLE_TIMEOUT_MS = 90_000;
/** How long `close` waits for a killed helper to exit. Even SIGKILL cannot interrupt some system calls. */
const EXIT_TIMEOUT_MS = 500;
const HELPER_NODE_FLAGS = ['--expose-gc', '--max-semi-space-size=1', '--v8-pool-size=1'];
/** Makes glibc return the memory of large objects to the system when they are freed. */
const MALLOC_ENVIRONMENT = { MALLOC_MMAP_THRESHOLD_: String(1024 ** 2) };
/** Environment variables that Node.js may need to start. The helper inherits no secrets and no preloaded modules. */
const INHERITED_VARIABLES = /^(?:PATH|SYSTEMROOT|TMPDIR|(?:LD|DYLD)_LIBRARY_PATH|NODE_\w*COMPILE_CACHE)$/i;

interface PendingCall {
  readonly owner: IsolatedDirectory;
  readonly request: ObjectStoreRequest;
  readonly body: Uint8Array | undefined;
  readonly resolve: (result: ObjectStoreResult) => void;
  readonly reject: (error: unknown) => void;
}

/** The stores of a thread share one helper for each directory. */
const helpers = new Map<string, HelperProcess>();

export class IsolatedDirectory extends RemoteObjectStore {
  readonly #clock: Clock;
  #isClosed = false;

  constructor(directory: string, clock: Clock) {
    super(directory, (request, body) => this.#call(request, body));
    this.#clock = clock;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await helpers.get(this.name)?.release(this, closedError(this.name));
  }

  #call(request: ObjectStoreRequest, body?: Uint8Array): Promise<ObjectStoreResult> {
    return new Promise((resolve, reject) => {
      if (this.#isClosed) return reject(closedError(this.name));
      if (!helpers.has(this.name)) helpers.set(this.name, new HelperProcess(this.name, this.#clock));
      helpers.get(this.name)!.add({ owner: this, request, body, resolve, reject });
    });
  }
}

const closedError = (directory: string): DqliteError =>
  new DqliteError('CLOSED', `the archive ${directory} was closed`);

/**
 * Manages one helper process. If the helper cannot start, the calls run in this process instead, one at a time, so that they
 * occupy only one thread of the pool.
 */
class HelperProcess {
  readonly #directory: string;
  readonly #clock: Clock;
  readonly #calls = new Map<number, PendingCall>();
  #child: HelperChild | undefined;
  #state: 'starting' | 'running' | 'in-process' = 'starting';
  /** Set after a timeout. New calls are rejected with this error until the hung calls end, so that none pile up. */
  #timeoutError: DqliteError | undefined = undefined;
  /** Resolves when the helper has exited, or in `in-process` state when all calls have returned. */
  #ended: Promise<void> = Promise.resolve();
  #timer: Timer | undefined = undefined;
  #inProcessStore: DirectoryObjectStore | undefined = undefined;
  #lastId = 0;

  constructor(directory: string, clock: Clock) {
    this.#directory = directory;
    this.#clock = clock;
    const child = (this.#child = startChild(directory));
    if (child === undefined) {
      this.#state = 'in-process';
      return;
    }
    child.stdout.on(
      'data',
      frameReader<HelperResponse>((response, body) => this.#onResponse(response, body)),
    );
    this.#ended = new Promise(resolve => child.once('exit', () => resolve(this.#onExit())));
  }

  add(call: PendingCall): void {
    if (this.#timeoutError !== undefined) return call.reject(this.#timeoutError);
    this.#calls.set(++this.#lastId, call);
    if (this.#calls.size === 1) this.#restartTimer();
    if (this.#state !== 'starting') this.#send(this.#lastId, call);
  }

  /** Rejects the pending calls of `owner`, and stops the helper unless another store has pending calls. */
  async release(owner: IsolatedDirectory, error: Error): Promise<void> {
    for (const [id, call] of this.#calls) if (call.owner === owner) this.#takeCall(id)!.reject(error);
    if (this.#calls.size > 0) return;
    this.#stop(error);
    this.#unregister();
    // Wait for the child, because it would become a zombie process if this thread ended first.
    await waitAtMost(this.#clock, EXIT_TIMEOUT_MS, this.#ended);
  }

  #send(id: number, { request, body }: PendingCall): void {
    if (this.#child !== undefined) return writeFrame(this.#child.stdin, { id, ...request }, body);
    const objects = (this.#inProcessStore ??= createDirectoryStore(this.#directory, () => this.#restartTimer()));
    this.#ended = this.#ended.then(async () => {
      if (!this.#calls.has(id)) return;
      await performObjectRequest(objects, request, body).then(
        result => this.#takeCall(id)?.resolve(result),
        (error: unknown) => this.#takeCall(id)?.reject(error),
      );
    });
  }

  #onResponse({ id, listed, hasBytes, isCreated, failure }: HelperResponse, body: Uint8Array): void {
    if (this.#state === 'starting') this.#startServing('running');
    if (id === undefined) this.#restartTimer();
    else if (failure !== undefined) this.#takeCall(id)?.reject(fromObjectFailure(failure));
    else this.#takeCall(id)?.resolve({ listed, isCreated, bytes: hasBytes === true ? body : undefined });
  }

  #startServing(state: 'running' | 'in-process'): void {
    this.#state = state;
    for (const [id, call] of this.#calls) this.#send(id, call);
  }

  #onExit(): void {
    this.#child = undefined;
    if (this.#state === 'starting' && this.#calls.size > 0) return this.#startServing('in-process');
    this.#stop(new DqliteError('IO', `the helper process for ${this.#directory} was terminated`));
    this.#unregister();
  }

  #takeCall(id: number): PendingCall | undefined {
    const call = this.#calls.get(id);
    if (this.#calls.delete(id)) this.#restartTimer();
    return call;
  }

  /** Restarts the request or idle timeout. Only this timer keeps the process alive, and only while calls are pending. */
  #restartTimer(): void {
    this.#timer?.cancel();
    const isWaiting = this.#calls.size > 0;
    this.#timer = this.#clock.setTimer(
      isWaiting ? STALL_TIMEOUT_MS : IDLE_TIMEOUT_MS,
      () => this.#onTimeout(),
      isWaiting,
    );
  }

  #onTimeout(): void {
    const error = new DqliteError('IO', `${this.#directory}: no response within ${STALL_TIMEOUT_MS / 1000} s`, {
      hint: 'check the mount and its file server',
    });
    if (this.#calls.size === 0) this.#unregister();
    this.#timeoutError = error;
    this.#stop(error);
    void this.#ended.then(() => this.#unregister());
  }

  #stop(error: Error): void {
    this.#timer?.cancel();
    for (const call of this.#calls.values()) call.reject(error);
    this.#calls.clear();
    this.#child?.kill('SIGKILL');
    // An unfinished write to the pipe would keep this process alive.
    this.#child?.stdin.destroy();
    this.#child?.stdout.destroy();
  }

  #unregister(): void {
    if (helpers.get(this.#directory) === this) helpers.delete(this.#directory);
  }
}

type HelperChild = ChildProcessByStdio<Socket, Socket, null>;

/** Spawns the helper. Returns undefined if this process cannot or may not start Node.js. */
function startChild(directory: string): HelperChild | undefined {
  try {
    // In these runtimes and in a single executable, `execPath` is not Node.js, so running it may start the application again.
    const isOtherRuntime = ['electron', 'bun', 'deno', 'pkg'].some(name => name in process.versions);
    if (isOtherRuntime || process.getBuiltinModule('node:sea').isSea()) return undefined;
    checkInstallation();
    const script = fileURLToPath(entryModuleUrl());
    const inherited = Object.entries(process.env).filter(([name]) => INHERITED_VARIABLES.test(name));
    const child = spawn(process.execPath, [...HELPER_NODE_FLAGS, script, HELPER_ARGUMENT, directory], {
      env: { ...Object.fromEntries(inherited), ...MALLOC_ENVIRONMENT },
      stdio: ['pipe', 'pipe', 'ignore'],
      windowsHide: true,
    }) as HelperChild;
    // Ignore `error` events: every failure also shows as a missing `pid` or an `exit` event.
    child.on('error', () => {});
    if (child.pid === undefined) return undefined;
    for (const pipe of [child.stdin, child.stdout]) pipe.on('error', () => {}).unref();
    child.unref();
    return child;
  } catch {
    return undefined;
  }
}
