/** `dqlite-node bootstrap`: bootstraps a cluster. All its nodes must have been started with the same `--join` list. */

import { DqliteError } from '../base/lib/errors.ts';
import { LeaderAccess } from '../client/internal.ts';
import { clusterTargetOf, CONNECTION_OPTIONS } from './connection-options.ts';
import { optionsHelp, parseOptions } from './options.ts';
import { printText, printErrorText } from './print.ts';

export const USAGE: string = `dqlite-node bootstrap -s <host:port,...>

Bootstraps a new cluster.

First start every node with the same --join list, which names all of them. Then run this command once: the first node
in LIST becomes the first member, and the others join it. The command waits up to 60s for nodes that are still starting.

If a node in LIST already belongs to a cluster, the command changes nothing and exits with 0. It fails if the nodes'
archive cannot be read, or holds data from any other cluster (docs/operations/disaster-recovery.md).

${optionsHelp(CONNECTION_OPTIONS)}`;

/** The timeout for a bootstrap request. It is long because the node first contacts all other nodes and reads its archive. */
const RESPONSE_TIMEOUT_MS = 60_000;
/** How long to wait for nodes that are still starting. */
const STARTUP_WAIT_MS = 60_000;
/** How long to wait for the member list of an existing cluster, which may have no leader. */
const MEMBER_LIST_TIMEOUT_MS = 3000;
/** The delay before the reason for waiting is printed. Newly started nodes are normally ready sooner. */
const WAIT_NOTICE_DELAY_MS = 3000;

export async function run(args: string[]): Promise<number> {
  const values = parseOptions(args, CONNECTION_OPTIONS);
  const { servers, host } = clusterTargetOf(values);
  const startMs = performance.now();
  let printed = '';
  const onWait = ({ message, hint, sqliteName }: DqliteError): void => {
    if (message === printed || performance.now() - startMs < WAIT_NOTICE_DELAY_MS) return;
    printed = message;
    printErrorText(`waiting${sqliteName === 'SQLITE_BUSY' ? '' : `, up to ${STARTUP_WAIT_MS / 1000}s`}: ${message}`);
    if (hint !== undefined) printErrorText(`  hint: ${hint}`);
  };
  const { cluster } = new LeaderAccess(host, servers, false, undefined, { acquireTimeoutMs: STARTUP_WAIT_MS });
  const isNew = await cluster.bootstrap({ timeoutMs: RESPONSE_TIMEOUT_MS, onWait }).catch((error: unknown) => {
    if (!(error instanceof DqliteError) || error.code !== 'TIMEOUT') throw error;
    throw new DqliteError('TIMEOUT', `${servers[0]} did not respond within ${RESPONSE_TIMEOUT_MS / 1000}s`, {
      hint: 'check the log of that node, make sure that it can reach the other nodes and the archive, then run this command again',
      cause: error,
    });
  });
  if (isNew) {
    printText(`${servers[0]} bootstrapped a new cluster; the other nodes in its --join list are joining it`);
    return 0;
  }
  printText(`${servers.join(' or ')} already belongs to a cluster: nothing was changed`);
  // A node that starts without --join bootstraps a single-node cluster, which the user may not have intended.
  const members = await cluster.servers({ timeoutMs: MEMBER_LIST_TIMEOUT_MS }).catch(() => []);
  if (members.length === 1) {
    printText(`${members[0]!.address} is the only member of the cluster so far. To add nodes, start every node with the same
--join list, and give the new nodes empty directories.`);
  }
  return 0;
}
