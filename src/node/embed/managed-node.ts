/** The one node that all embedded databases of a thread share. It also stops when the process exits. */

import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { isMainThread, readCredentialFile, realClock, sleep, stopNodeAtExit } from '../../base/host/index.ts';
import type { CredentialReader, Logger, WaitCheck } from '../../base/host/index.ts';
import { errorCodeOf } from '../../base/host/system-text.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { withAutomaticBootstrapHint } from '../bootstrap/automatic.ts';
import { Node, runningNodeOf } from '../node.ts';
import type { NodeOptions } from '../options.ts';
import { reloadOnChange } from '../rehearsal/reload.ts';
import type { RemoteNode } from '../thread/remote-node.ts';
import { readTokens } from '../token-file.ts';

/** A development server starts its new worker while the old one still finishes requests, which Nuxt allows for 10 s. */
const LOCK_WAIT_MS = 15_000;
const LOCK_POLL_MS = 200;

export interface NodeStart {
  readonly options: NodeOptions;
  /** Supplies the tokens for `options.http`. */
  readonly httpTokenFile: string | undefined;
  readonly isDevelopment: boolean;
  readonly logger: Logger;
  readonly onFailure: (error: unknown) => void;
  readonly signal: AbortSignal;
}

export class ManagedNode {
  /** Undefined unless the node is running. */
  node: Node | undefined = undefined;
  #starting: Promise<Node> | undefined = undefined;
  /** The node that an exiting process must wait for. It may already be closing. */
  #latest: Node | undefined = undefined;

  /** Resolves with the running node, and starts it if necessary. Rejects like `Node.start`. */
  async start(start: NodeStart): Promise<Node> {
    return this.node ?? (this.#starting ??= this.#start(start).finally(() => (this.#starting = undefined)));
  }

  async #start({ options, httpTokenFile, isDevelopment, logger, onFailure, signal }: NodeStart): Promise<Node> {
    const loadHttp = (read: CredentialReader): NodeOptions['http'] =>
      httpTokenFile === undefined ? options.http : { ...options.http!, tokens: readTokens(httpTokenFile, read) };
    const complete: NodeOptions = {
      ...options,
      http: loadHttp(readCredentialFile),
      logger: withAutomaticBootstrapHint(logger),
      onFailure: error => {
        this.node = undefined;
        onFailure(error);
      },
    };
    const startOnce = isDevelopment ? startForDevelopment : Node.start;
    const node = await retryWhileLocked(() => startOnce(complete), signal);
    if (this.#latest === undefined) stopNodeAtExit(check => closeOrKill(this.#latest!, check, logger));
    this.node = this.#latest = node;
    if (httpTokenFile !== undefined) {
      reloadOnChange(runningNodeOf(node), logger, {
        subject: 'its HTTP tokens',
        first: complete.http,
        load: loadHttp,
        renew: http => node.renewHttp(http!),
      });
    }
    if (isDevelopment) {
      const fields = { address: node.boundAddress, directory: options.directory };
      logger.warn(fields, 'running a single node for development, without an archive');
    }
    return node;
  }

  /** The caller must first abort a running start, and wait for it. */
  async stop(): Promise<void> {
    const { node } = this;
    this.node = undefined;
    await node?.close();
  }
}

/** Node.js joins its threads at exit, so it would wait forever for one that hangs in a system call, as on a dead disk. */
function closeOrKill(node: Node, check: WaitCheck, logger: Logger): void {
  (runningNodeOf(node) as RemoteNode).closeAndBlock((waitedMs, hasExited) => {
    try {
      check(waitedMs, hasExited);
    } catch (error) {
      if (hasExited || !isMainThread) throw error;
      try {
        logger.error({ hint: 'check the disk and the archive' }, 'killing the process, because its node did not close');
      } finally {
        process.kill(process.pid, 'SIGKILL');
      }
    }
  });
}

async function retryWhileLocked(start: () => Promise<Node>, signal: AbortSignal): Promise<Node> {
  for (const endMs = realClock.monotonicMs() + LOCK_WAIT_MS; ; await sleep(realClock, LOCK_POLL_MS, true)) {
    signal.throwIfAborted();
    try {
      return await start();
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code !== 'LOCKED' || realClock.monotonicMs() >= endMs) throw error;
    }
  }
}

/** The directory records the node's address, so only the port that it listens on changes if another project uses that address. */
async function startForDevelopment(options: NodeOptions): Promise<Node> {
  createIgnoredDirectory(options.directory);
  try {
    return await Node.start(options);
  } catch (error) {
    if (!(error instanceof DqliteError) || errorCodeOf(error.cause) !== 'EADDRINUSE') throw error;
    return Node.start({ ...options, bind: '127.0.0.1:0' });
  }
}

function createIgnoredDirectory(directory: string): void {
  try {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    writeFileSync(path.join(directory, '.gitignore'), '*\n', { flag: 'wx' });
  } catch (cause) {
    if (errorCodeOf(cause) === 'EEXIST') return;
    const hint = 'start the development server in a writable directory';
    throw new DqliteError('IO', `cannot create ${directory}: ${messageOf(cause)}`, { cause, hint });
  }
}
