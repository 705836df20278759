/** `dqlite-node found`: founds a cluster. All its nodes must have been started with the same `--join` list. */

import { LeaderAccess } from '../client/internal.ts';
import type { DqliteError } from '../lib/errors.ts';
import { connectionOf, CONNECTION_OPTIONS, PROTECTION_USAGE } from './connection-options.ts';
import { readOptions } from './usage.ts';

const USAGE = `dqlite-node found -s <host:port,...>

  -s, --servers LIST       addresses of the nodes, separated by commas; one is enough, it knows the others
${PROTECTION_USAGE}

Founds a cluster, once. Start all of its nodes with the same --join list, which names each of them; they wait. This
command makes the first node of LIST the first member, and the others join it. It waits up to 60 s for nodes that are
still starting. If a node of LIST is a member of a cluster already, the command changes nothing, and its exit code is 0.
It fails if the nodes' archive has the data of an earlier cluster (docs/operations/disaster-recovery.md).`;

/** Time limit for each answer. The node first asks all other nodes, and reads its archive. */
const ANSWER_MS = 60_000;
/** How long to wait for nodes that are still starting. */
const WAIT_MS = 60_000;
/** How long to ask for the members of a cluster that exists already. It may have no leader. */
const MEMBERS_MS = 3000;
/** After this time the command prints what it waits for. Nodes that were just started need less. */
const PATIENCE_MS = 3000;

const OPTIONS = {
  ...CONNECTION_OPTIONS,
  help: { type: 'boolean', short: 'h' },
} as const;

export async function found(args: string[]): Promise<number> {
  const values = readOptions(args, OPTIONS, USAGE);
  if (values.help === true) {
    console.log(USAGE);
    return 0;
  }
  const { servers, host } = connectionOf(values, USAGE);
  const startMs = performance.now();
  let printed = '';
  const onWait = ({ message, sqliteName }: DqliteError): void => {
    if (message === printed || performance.now() - startMs < PATIENCE_MS) return;
    printed = message;
    console.error(`waiting${sqliteName === 'SQLITE_BUSY' ? '' : `, up to ${WAIT_MS / 1000} s`}: ${message}`);
  };
  const { cluster } = new LeaderAccess(host, servers, false, undefined, { acquireTimeoutMs: WAIT_MS });
  const isNew = await cluster.found({ timeoutMs: ANSWER_MS, onWait });
  if (isNew) {
    console.log(`${servers[0]} has founded a cluster, and the other nodes of its --join list join it now`);
    return 0;
  }
  console.log(`${servers.join(' or ')} is a member of a cluster already: nothing was changed`);
  // A node without --join founds a cluster of its own.
  const members = await cluster.servers({ timeoutMs: MEMBERS_MS }).catch(() => []);
  if (members.length === 1) {
    console.log(`${members[0]!.address} is its only member so far. To make other nodes members, start all of them with the
same --join list, the others with empty directories`);
  }
  return 0;
}
