/** `dqlite-node serve`: runs one node until it receives SIGTERM or SIGINT. */

import { flushCompileCache, isLoopback, nodejsHost, stderrLogger, terminate } from '../base/host/index.ts';
import type { Logger, Protection } from '../base/host/index.ts';
import { isSameAddress, listsOnly } from '../base/lib/address-text.ts';
import { readEnvList } from '../base/lib/environment.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { isUnusedDirectory } from '../node/bootstrap/single-node.ts';
import { Node, type NodeOptions } from '../node/index.ts';
import { otherServers, replicatedFiles } from '../node/startup/ignored-variables.ts';
import { worldReadableKeyFiles, protectionOf } from './connection-options.ts';
import {
  NODE_OPTIONS,
  nodeOptionsOf,
  warnOfIgnoredVariables,
  withNodeVariables,
  type NodeValues,
} from './node-options.ts';
import { optionsHelp, parseOptions } from './options.ts';
import { printText } from './print.ts';
import { rehearseCommand } from './rehearsal.ts';
import { UsageError } from './usage.ts';

export const USAGE: string = `dqlite-node serve --address <host:port> --dir <path> [--join <host:port,...>] [options]

Example: run a single node.

    dqlite-node serve --address 127.0.0.1:9001 --dir data

Example: run a three-node cluster. Start each node with its own --address, then bootstrap the cluster once.

    dqlite-node serve --address 10.0.0.1:9001 --dir data --secret-file cluster.secret \\
      --join 10.0.0.1:9001,10.0.0.2:9001,10.0.0.3:9001
    dqlite-node bootstrap -s 10.0.0.1:9001 --secret-file cluster.secret

${optionsHelp(NODE_OPTIONS)}

A SIZE is written like 2GB or 512MiB, and a DURATION like 500ms, 30s, 5m, 12h or 7d. A bare number uses the unit in the
option's name. The node prints "ready <address>" once it accepts connections. With --http, it first prints
"http <address>".`;

const SHUTDOWN_TIMEOUT_MS = 60_000;

export async function run(args: string[]): Promise<number> {
  const values = withNodeVariables(parseOptions(args, NODE_OPTIONS));
  const logger = stderrLogger(values['log-level'] ?? 'info');
  checkIdentityFlags(values);
  const options = nodeOptionsOf(values, logger);
  await checkMayBootstrapAlone(options);
  warnOfIgnoredVariables(values, logger, {
    DQLITE_JOIN: options.join === undefined && 'pass --join',
    ...otherServers([options.address, ...(options.join ?? [])], process.env),
    ...replicatedFiles(),
  });
  const stopped = waitForStopSignal();
  void stopped.then(startShutdownTimer);
  const { node, failed, close } = await startNode(values, { ...options, isStandalone: true }, logger);
  if (node.httpAddress !== undefined) printText(`http ${node.httpAddress}`);
  printText(`ready ${node.boundAddress}`);
  const outcome = await Promise.race([stopped, failed]);
  if (outcome !== 'stopped') startShutdownTimer();
  await close();
  if (outcome === 'stopped') return 0;
  if (outcome instanceof DqliteError) throw outcome;
  return 1;
}

/** `serve` takes a node's identity only from flags. Otherwise a rehearsal in an application's shell would contact production. */
function checkIdentityFlags(values: NodeValues): void {
  for (const [flag, name] of [
    ['address', 'DQLITE_ADDRESS'],
    ['dir', 'DQLITE_DIRECTORY'],
  ] as const) {
    if (values[flag] === undefined && process.env[name] !== undefined)
      throw new UsageError(`serve does not read ${name}: pass --${flag}`);
  }
}

/** Rejects with UsageError if a new node would bootstrap its own cluster, although the environment expects it to be one of several. */
async function checkMayBootstrapAlone({ address, directory, join, id }: NodeOptions): Promise<void> {
  if (join !== undefined || id !== undefined || !(await isUnusedDirectory(directory, nodejsHost().files))) return;
  for (const name of ['DQLITE_JOIN', 'DQLITE_SERVERS']) {
    const list = readEnvList(process.env, name);
    // Off loopback, a join list may name this node in another way, or through DNS.
    const mayBeListed =
      list.some(other => isSameAddress(other, address)) || (name === 'DQLITE_JOIN' && !isLoopback(address));
    if (!mayBeListed || listsOnly(list, address)) continue;
    throw new UsageError(
      `${name} lists other nodes, but serve does not read it, so this node would bootstrap its own cluster: ` +
        `pass --join ${list.join()}, or --join ${address} for a single node`,
    );
  }
}

/** Kills the process if it does not exit in time. `process.exit` would wait for a hung file system call. */
function startShutdownTimer(): void {
  const message = `dqlite-node: the node did not stop within ${SHUTDOWN_TIMEOUT_MS / 1000} s, and is killed. Acknowledged writes are safe`;
  setTimeout(() => terminate(message), SHUTDOWN_TIMEOUT_MS).unref();
}

export interface StartedNode {
  readonly node: Node;
  /** Resolves with the error if the node cannot continue. */
  readonly failed: Promise<unknown>;
  readonly close: () => Promise<void>;
}

/** Starts a node with the secret or certificates in `values`. Rejects like `Node.start`. */
export async function startNode(values: NodeValues, options: NodeOptions, logger: Logger): Promise<StartedNode> {
  const protection = protectionOf(values);
  for (const file of worldReadableKeyFiles(values)) {
    logger.warn({ file }, 'every user of this machine can read the key in this file: chmod 600 it');
  }
  const { promise: failed, resolve: onFailure } = Promise.withResolvers<unknown>();
  const node = await Node.start({ ...options, ...protection, onFailure });
  flushCompileCache();
  warnOfUnsafeAddress(node.boundAddress, protection, logger);
  rehearseCommand(node, values, { protection, http: options.http }, logger);
  return { node, failed, close: () => node.close() };
}

function warnOfUnsafeAddress(boundAddress: string, protection: Protection, logger: Logger): void {
  const isEncrypted = Object.values(protection).some(given => given !== undefined);
  if (!isEncrypted && !isLoopback(boundAddress)) {
    logger.warn(
      { address: boundAddress },
      'anybody who reaches this address can read and write: generate a secret with "dqlite-node secret", and see docs/operations/security.md',
    );
  }
}

/** Windows never sends SIGTERM. It sends SIGBREAK for Ctrl+Break, and SIGHUP when the console is closed. */
const STOP_SIGNALS = ['SIGTERM', 'SIGINT', ...(process.platform === 'win32' ? ['SIGBREAK', 'SIGHUP'] : [])];

/**
 * Resolves on the first stop signal or on the IPC message `shutdown`. The message is for Windows, where a parent process
 * cannot send a signal. A second signal terminates the process as usual.
 */
export function waitForStopSignal(): Promise<'stopped'> {
  return new Promise(resolve => {
    const stop = (): void => {
      for (const signal of STOP_SIGNALS) process.removeListener(signal, stop);
      resolve('stopped');
    };
    for (const signal of STOP_SIGNALS) process.on(signal, stop);
    if (process.connected) process.on('message', message => message === 'shutdown' && stop());
    process.channel?.unref();
  });
}
