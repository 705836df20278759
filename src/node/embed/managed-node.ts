/** The one node that all embedded databases of a thread share. It also stops when the process exits. */

import { realClock, sleep, stopNodeAtExit } from '../../base/host/index.ts';
import type { Logger } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { canonicalPath } from '../../recovery/source/canonical-path.ts';
import { Node, runningNodeOf } from '../node.ts';
import type { NodeOptions } from '../options.ts';
import { threadNodes } from '../startup/thread-nodes.ts';
import { startWithTokenFile } from '../startup/token-file.ts';
import type { RemoteNode } from '../thread/remote-node.ts';
import { runningAddressOf, withdrawAddress } from './development-record.ts';
import { consoleTokenFileOf, startForDevelopment } from './development.ts';

/** The previous process may still be finishing its requests. */
const LOCK_WAIT_MS = 15_000;
const LOCK_POLL_MS = 200;

export interface NodeStart {
  readonly options: NodeOptions;
  /** Supplies the tokens for `options.http`. */
  readonly httpTokenFile: string | undefined;
  readonly isDevelopment: boolean;
  readonly logger: Logger;
  /** Like `logger`, but by default it also prints information, such as the addresses of a development node. */
  readonly noticeLogger: Logger;
  readonly onFailure: (error: unknown) => void;
  readonly signal: AbortSignal;
}

export class ManagedNode {
  /** Undefined unless the node is running. */
  node: Node | undefined = undefined;
  #starting: Promise<Node | undefined> | undefined = undefined;
  /** The node that an exiting process must wait for. It may already be closing. */
  #latest: RemoteNode | undefined = undefined;
  #developmentDirectory: string | undefined = undefined;

  /**
   * Resolves with the running node, and starts it if necessary. Resolves with undefined if another process runs this project's
   * development node. Rejects like `Node.start`.
   */
  async start(start: NodeStart): Promise<Node | undefined> {
    return this.node ?? (this.#starting ??= this.#start(start).finally(() => (this.#starting = undefined)));
  }

  async #start(start: NodeStart): Promise<Node | undefined> {
    const { options, httpTokenFile, isDevelopment, logger, noticeLogger, onFailure, signal } = start;
    const complete = {
      ...options,
      logger,
      isEmbedded: true,
      onFailure: (error: unknown) => {
        this.node = undefined;
        onFailure(error);
      },
    };
    const { address, directory, join, secret, secretFile, tls } = options;
    if (threadNodes().driverDirectory === canonicalPath(directory)) throw driverFirstError(directory);
    const record = { options: { address, directory, join, secret, secretFile, tls }, isDevelopment };
    const startOnce = isDevelopment ? startUnlessRunning : Node.start;
    threadNodes().embedded = { ...record, isRunning: false };
    const node = await startWithTokenFile(complete, httpTokenFile, withTokens =>
      retryWhileLocked(() => startOnce(withTokens), signal),
    ).finally(() => (threadNodes().embedded = undefined));
    threadNodes().embedded = { ...record, isRunning: true };
    if (node === undefined) return undefined;
    if (this.#latest === undefined) stopNodeAtExit(check => this.#latest!.closeAndBlock(check));
    this.node = node;
    this.#latest = runningNodeOf(node) as RemoteNode;
    if (isDevelopment) {
      this.#developmentDirectory = options.directory;
      noticeLogger.info(
        { address: node.boundAddress, directory },
        'running a single node for development, without an archive',
      );
      if (options.http === undefined) {
        const fields = { url: `http://${node.httpAddress}/`, tokenFile: consoleTokenFileOf(directory) };
        noticeLogger.info(fields, 'serving the web console');
      }
    }
    return node;
  }

  /** Lets the process exit while nothing uses the node. */
  unref(): void {
    this.#latest?.unref();
  }

  /** The caller must first abort the signal of a running start. */
  async stop(): Promise<void> {
    await this.#starting?.catch(() => {});
    const { node } = this;
    this.node = undefined;
    threadNodes().embedded = undefined;
    if (node !== undefined && this.#developmentDirectory !== undefined) withdrawAddress(this.#developmentDirectory);
    await node?.close();
  }
}

const driverFirstError = (directory: string): DqliteError =>
  new DqliteError('USAGE', `a drop-in driver in this process has already started a node in ${directory}`, {
    hint: "await start() before the driver opens its first database. The driver then uses embed()'s node",
  });

/** The lock decides, because a record can outlive its node: its thread may have been terminated, or its process id reused. */
function startUnlessRunning(options: NodeOptions): Promise<Node | undefined> {
  return startForDevelopment(options).catch((error: unknown) => {
    if (isLocked(error) && runningAddressOf(options.directory) !== undefined) return undefined;
    throw error;
  });
}

const isLocked = (error: unknown): boolean => error instanceof DqliteError && error.code === 'LOCKED';

async function retryWhileLocked<T>(start: () => Promise<T>, signal: AbortSignal): Promise<T> {
  for (const endMs = realClock.monotonicMs() + LOCK_WAIT_MS; ; await sleep(realClock, LOCK_POLL_MS, true)) {
    signal.throwIfAborted();
    try {
      return await start();
    } catch (error) {
      if (!isLocked(error) || realClock.monotonicMs() >= endMs) throw error;
    }
  }
}
