/**
 * The application's proxy for the node's thread. The thread starts when the first database is opened, and each
 * `DatabaseHandle` sends its calls through the proxy.
 */

import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { deserialize, serialize } from 'node:v8';
import {
  checkNodeVersion,
  isEnvSandboxed,
  applicationEnv,
  nextTick,
  repeatEvery,
  NodejsThreads,
  publishUnhandledFailure,
  realClock,
  Rpc,
  stopNodeAtExit,
} from '../../../base/host/index.ts';
import type { Thread, Timer } from '../../../base/host/index.ts';
import type { Environment } from '../../../base/lib/environment.ts';
import { withClusterChange } from '../../../base/lib/errors.ts';
import { checkDefaultDirectory, defaultDirectoryRisk } from '../../../node/startup/default-directory.ts';
import { threadNodes } from '../../../node/startup/thread-nodes.ts';
import { canonicalPath } from '../../../recovery/source/canonical-path.ts';
import { SqlFailure } from '../connection.ts';
import { printNotice } from '../print.ts';
import { Confirmations } from './confirmations.ts';
import { HEARTBEAT_SLOT, SOLE_VOTER_SLOT, STATUS_SLOT_COUNT } from './messages.ts';
import type { CallReply, NodeOwner, ThreadMethods, ThreadCallbacks } from './messages.ts';
import {
  driverWarnings,
  embeddedNodeFor,
  namesNode,
  withEnvironmentDefaults,
  type ThreadNodeOptions,
} from './options.ts';
import { SiblingProcesses } from './siblings.ts';
import { TimeZoneCheck } from './time-zone.ts';

const POLL_MS = 1000;
/** The node's thread is considered dead after this long without a heartbeat (`HEARTBEAT_SLOT`). */
const HEARTBEAT_TIMEOUT_MS = 60_000;

/** Returns the value of a reply. Throws SqlFailure if the call failed. */
export function unwrapReply({ value, failed }: CallReply): unknown {
  if (failed === undefined) return value;
  throw withClusterChange(new SqlFailure(failed.message, failed.code, failed.sqliteCode, failed.committed), failed);
}

const threadExitedError = (): SqlFailure =>
  new SqlFailure("the node's thread has exited", 'DQLITE_OUTCOME_UNKNOWN', undefined, 'unknown');

export class NodeThreadProxy {
  readonly threadStatus: Int32Array = new Int32Array(new SharedArrayBuffer(4 * STATUS_SLOT_COUNT));
  readonly rpc: Rpc<ThreadMethods>;
  readonly #thread: Thread;
  #hasExited = false;
  #usesEmbeddedNode = false;
  /** Keeps the process alive while requests are pending. */
  #keepAliveTimer: Timer | undefined = undefined;
  /** For each open database, whether the local replica may be missing the application's writes. See `DatabaseHandle.isReplicaBehind`. */
  readonly isBehindByDatabase: Map<string, boolean> = new Map();
  /** Tracks commits by this machine's other processes. Set only under `register` or `run`: such applications expect to see every commit. */
  siblings: SiblingProcesses | undefined = undefined;
  /** The databases to which a sibling has committed since their replica last caught up. */
  readonly changedBySiblings: Set<string> = new Set();
  readonly confirmations: Confirmations = new Confirmations();
  readonly timeZone: TimeZoneCheck = new TimeZoneCheck((...query) =>
    this.request(rpc => rpc.call('queryWithoutZone', ...query)),
  );

  constructor(directory: string) {
    this.rpc = new Rpc({ post: (...message) => this.#thread.post(...message) });
    this.#thread = new NodejsThreads().start(
      { module: new URL('../thread/sync-thread.js', import.meta.url).href },
      {
        received: this.rpc.serve<ThreadCallbacks>({ print: notice => printNotice(notice) }),
        ended: error => {
          if (this.#hasExited) return;
          this.#hasExited = true;
          this.rpc.rejectAll(threadExitedError());
          publishUnhandledFailure(new Error(`the thread of the node in ${directory} exited`, { cause: error }));
        },
      },
    );
  }

  /** Ends the thread after a failed start, unless it runs a node: machines that are still booting need its vote. Returns whether it has ended. */
  endUnlessRunningNode(): boolean {
    try {
      if (this.rpc.callSync(this.livenessCheck(), 'hasNode')) return false;
    } catch {
      // The thread has exited, which the failed start has reported.
    }
    this.#hasExited = true;
    this.#thread.stop();
    return true;
  }

  /** Starts the node and blocks until it is ready. Throws SqlFailure. */
  start(options: ThreadNodeOptions, owner: NodeOwner): void {
    unwrapReply(this.rpc.callSync(this.livenessCheck(), 'start', options, owner, this.threadStatus));
    this.#usesEmbeddedNode = owner === 'embed' || owner === 'development';
    const isUnmodified = owner === 'supervisor' || Boolean(applicationEnv()['DQLITE_REPLICATE']);
    this.siblings = isUnmodified ? SiblingProcesses.join(options.directory) : undefined;
  }

  /** Whether this thread learns of commits without asking the leader (design rules, "Confirmed reads"). */
  get observesAllCommits(): boolean {
    return Atomics.load(this.threadStatus, SOLE_VOTER_SLOT) === 1;
  }

  /** Whether `embed`'s client holds the write lock, and cannot release it during a blocking call. */
  isLockedByEmbed(database: string): boolean {
    return this.#usesEmbeddedNode && threadNodes().embeddedClients?.get(database)?.isIdleWithLock === true;
  }

  /** Makes a call that does not block. Rejects with SqlFailure if the thread has exited. */
  async request(call: (rpc: Rpc<ThreadMethods>) => Promise<CallReply>): Promise<CallReply> {
    if (this.#hasExited) throw threadExitedError();
    this.#keepAliveTimer ??= repeatEvery(realClock, POLL_MS, () => this.rpc.poll());
    try {
      return await call(this.rpc);
    } finally {
      if (this.rpc.pendingCount === 0) {
        this.#keepAliveTimer?.cancel();
        this.#keepAliveTimer = undefined;
      }
    }
  }

  /** Returns a callback that throws if the node's thread has died. It watches `HEARTBEAT_SLOT`, because a blocked thread gets no exit event. */
  livenessCheck(): (waitedMs: number, hasExited: boolean) => void {
    let lastPulse = 0;
    let lastPulseMs = 0;
    return (waitedMs, hasExited) => {
      const pulse = Atomics.load(this.threadStatus, HEARTBEAT_SLOT);
      if (pulse !== lastPulse) lastPulseMs = waitedMs;
      lastPulse = pulse;
      if (hasExited || waitedMs - lastPulseMs >= HEARTBEAT_TIMEOUT_MS) throw threadExitedError();
    };
  }
}

interface RunningNode {
  readonly options: ThreadNodeOptions;
  readonly thread: NodeThreadProxy;
  /** The environment when the node started. */
  readonly env: Environment;
  readonly owner: NodeOwner;
  /** Whether the node uses the default directory, and nobody has been warned of that. */
  mayWarnOfDirectory: boolean;
  /** False after a failed start that has left the node running. */
  isReady: boolean;
}

let runningNode: RunningNode | undefined;

/** Throws TypeError if a test has selected other data than the running node has, because it would write to the wrong database. */
function checkSameEnvironment({ options, env }: RunningNode, explicit: Partial<ThreadNodeOptions>): void {
  for (const option of ['directory', 'address', 'join'] as const) {
    const name = `DQLITE_${option.toUpperCase()}`;
    const value = applicationEnv()[name];
    if (explicit[option] !== undefined || value === env[name] || value === String(options[option])) continue;
    throw new TypeError(
      `${name} has changed, but the node in this process is already running with the previous value: use one value for all test files of a Jest worker (see docs/guides/testing.md)`,
    );
  }
}

/** Compares copies, because the arrays and objects of different test files have different prototypes. */
const isSameOption = (a: unknown, b: unknown): boolean =>
  a === b || isDeepStrictEqual(deserialize(serialize(a)), deserialize(serialize(b)));

export const runningNodeOptions = (): ThreadNodeOptions => runningNode!.options;

function createNode(explicit: Partial<ThreadNodeOptions>, files: readonly string[]): RunningNode {
  checkNodeVersion();
  const env = { ...applicationEnv() };
  const embedded = embeddedNodeFor(explicit, env);
  const options = embedded?.options ?? withEnvironmentDefaults(explicit, env);
  const isSupervised = env['DQLITE_SUPERVISED'] === '1';
  const embedOwner = embedded && (embedded.isDevelopment ? 'development' : 'embed');
  const owner = embedOwner ?? (isSupervised ? 'supervisor' : 'driver');
  const hasDefaultDirectory = owner === 'driver' && (explicit.directory ?? env['DQLITE_DIRECTORY']) === undefined;
  if (hasDefaultDirectory) checkDefaultDirectory(files);
  if (owner === 'driver') for (const warning of driverWarnings(options, env)) printNotice(`dqlite-node: ${warning}`);
  const thread = new NodeThreadProxy(options.directory);
  return { options, thread, env, owner, mayWarnOfDirectory: hasDefaultDirectory, isReady: false };
}

/** Makes `node` the node of this thread until the process exits. */
function keepNode(node: RunningNode): void {
  const { options, thread, owner } = node;
  runningNode = node;
  if (owner === 'driver') threadNodes().driverDirectory = canonicalPath(path.resolve(options.directory));
  process.prependOnceListener('exit', () => thread.rpc.send('exiting'));
  // Transfer leadership before exiting, so that clients see no error.
  stopNodeAtExit(check => thread.rpc.callSync(check, 'end'));
}

function startNode(node: RunningNode): void {
  const { options, thread, owner } = node;
  const isFirstAttempt = node !== runningNode;
  try {
    thread.start(options, owner);
  } catch (error) {
    if (isFirstAttempt && !thread.endUnlessRunningNode()) keepNode(node);
    throw error;
  }
  if (isFirstAttempt) keepNode(node);
  node.isReady = true;
  // Signal the end of startup on the next tick. Until then, long waits are acceptable, because the application is not
  // serving requests yet.
  nextTick(() => thread.rpc.send('started'));
}

function checkSameOptions(node: RunningNode, explicit: Partial<ThreadNodeOptions>): void {
  if (isEnvSandboxed()) checkSameEnvironment(node, explicit);
  if (node.owner === 'embed' || node.owner === 'development') {
    // The options of `embed` apply, so the driver's must only name the same node.
    if (namesNode(explicit, node.options)) return;
    throw new TypeError(
      "this process's drivers already use the node of embed(): use the same options for all databases",
    );
  }
  for (const [name, value] of Object.entries(explicit)) {
    if (value === undefined || isSameOption(node.options[name as keyof ThreadNodeOptions], value)) continue;
    throw new TypeError(
      `the node in this process is already running with a different ${name}: use the same options for all databases`,
    );
  }
}

/**
 * Returns the node's thread, which starts on the first call. `files` has the path of the database that is being opened. Throws
 * SqlFailure if the node does not start, and TypeError if the options are invalid or conflict with those of the running node.
 */
export function ensureNodeThread(explicit: Partial<ThreadNodeOptions>, files: readonly string[] = []): NodeThreadProxy {
  if (runningNode !== undefined) checkSameOptions(runningNode, explicit);
  const node = runningNode ?? createNode(explicit, files);
  const risk = node.mayWarnOfDirectory ? defaultDirectoryRisk(files) : undefined;
  if (risk !== undefined) {
    node.mayWarnOfDirectory = false;
    printNotice(`dqlite-node: ${risk}`);
  }
  if (!node.isReady) startNode(node);
  return node.thread;
}
