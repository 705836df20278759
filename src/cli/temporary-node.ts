/** Starts the embedded node of a stopped application, so that a command can use its databases. */

import { createClientHost, nodejsHost, sleep, type Protection } from '../base/host/index.ts';
import { listsOnly } from '../base/lib/address-text.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { surveyCluster } from '../client/cluster/index.ts';
import { checkArchive } from '../node/bootstrap/archive-check.ts';
import { isUnusedDirectory } from '../node/bootstrap/single-node.ts';
import { Node, type NodeOptions } from '../node/index.ts';
import type { ArchiveOptions } from '../recovery/archive/index.ts';
import { printErrorText } from './print.ts';

/** How long to wait for a majority of the cluster. */
const QUORUM_TIMEOUT_MS = 60_000;
/**
 * How long to wait for an application that holds the directory lock to exit. An application in a crash loop holds the lock
 * only briefly, and connecting to its node would fail when it exits.
 */
const LOCK_TIMEOUT_MS = 5000;
const RETRY_DELAY_MS = 100;

export interface TemporaryNodeOptions extends Protection {
  readonly address: string;
  readonly directory: string;
  readonly insecure: boolean | undefined;
  /** The cluster's servers, in the same order as on the other nodes. */
  readonly servers: readonly string[];
  /** The application's archive. The node only reads it, because its retention period is in the application's code. */
  readonly archive: ArchiveOptions | undefined;
}

/** Starts the node, waits for a leader, and returns a function that stops the node. Does nothing if it already runs. */
export async function startTemporaryNode({
  servers,
  archive,
  ...options
}: TemporaryNodeOptions): Promise<() => Promise<void>> {
  if (archive !== undefined) await checkArchiveBeforeBootstrap(options, servers, archive);
  const isAlone = listsOnly(servers, options.address);
  const start = async (): Promise<Node> =>
    Node.start({ ...options, ...(isAlone ? {} : { join: servers }), thread: false, stderrLevel: 'error' });
  const node = await startWhenUnlocked(options.directory, start);
  if (node === undefined) return async () => {};
  try {
    const client = await node.connect('dqlite-node-sync', { acquireTimeoutMs: QUORUM_TIMEOUT_MS });
    if (!isAlone) await client.cluster.bootstrap();
    await client.close();
  } catch (error) {
    await node.close();
    throw error;
  }
  return () => node.close();
}

/** Rejects like `checkArchive` if this start would bootstrap a cluster. A node with data, or one that joins, needs no archive. */
async function checkArchiveBeforeBootstrap(
  options: NodeOptions,
  servers: readonly string[],
  archive: ArchiveOptions,
): Promise<void> {
  const host = nodejsHost();
  if (!(await isUnusedDirectory(options.directory, host.files))) return;
  const replies = await surveyCluster(createClientHost(host, options), servers, undefined);
  if (replies.some(({ members = [] }) => members.length > 0)) return;
  try {
    await checkArchive({ host, options, archive }, [options.address, ...servers]);
  } catch (cause) {
    if (!(cause instanceof DqliteError)) throw cause;
    const hint =
      'if the archive has the data of this application, use "dqlite-node restore --dir". Otherwise pass --no-archive';
    throw new DqliteError(cause.code, cause.message, { cause, hint });
  }
}

/** Starts the node, retrying while its directory is locked. Returns undefined if another process keeps the lock. */
async function startWhenUnlocked(directory: string, start: () => Promise<Node>): Promise<Node | undefined> {
  const { clock } = nodejsHost();
  const startMs = clock.monotonicMs();
  for (let attempt = 1; ; attempt++) {
    try {
      return await start();
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code !== 'LOCKED') throw error;
      if (clock.monotonicMs() - startMs >= LOCK_TIMEOUT_MS) return undefined;
    }
    if (attempt === 1)
      printErrorText(`waiting up to ${LOCK_TIMEOUT_MS / 1000}s for the application that is using ${directory}`);
    await sleep(clock, RETRY_DELAY_MS, true);
  }
}
