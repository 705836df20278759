/** Records the machines in the join list that only vote, so that no import waits for their files (design rules, "Importing files"). */

import type { Client } from '../client/index.ts';
import { nodejsHost } from '../base/host/index.ts';
import { CATALOG_DATABASE } from './catalog.ts';
import type { FilesOptions } from './options.ts';

type Connect = FilesOptions['connect'];

export interface VotingOnlyNode {
  /** The address in the join list. */
  readonly listed: string;
  /** The address in the cluster's configuration. */
  readonly address: string;
}

async function withCatalog<T>(connect: Connect, work: (client: Client) => Promise<T>): Promise<T> {
  const client = await connect(CATALOG_DATABASE);
  return work(client).finally(() => client.close({ timeoutMs: 0 }));
}

const hasTable = async (client: Client, table: string): Promise<boolean> =>
  (await client.query('SELECT 1 FROM sqlite_schema WHERE name = ?', [table])).length > 0;

/** Records voting-only nodes. Use it only for a new cluster: an existing node may have files and later switch to `dqlite-node run`. */
export async function recordVotingOnly(connect: Connect, voters: readonly VotingOnlyNode[]): Promise<void> {
  if (voters.length === 0) return;
  const sql = 'INSERT OR REPLACE INTO voting_only VALUES (?, ?)';
  const inserts = voters.map(({ listed, address }) => ({ sql, parameters: [listed, address] }));
  await withCatalog(connect, client =>
    client.batch(['CREATE TABLE IF NOT EXISTS voting_only (listed TEXT PRIMARY KEY, address TEXT)', ...inserts]),
  );
}

/** Returns one address for each machine that may have files. A DNS name can stand for several. */
export async function machinesWithFiles(connect: Connect, join: readonly string[]): Promise<string[]> {
  const machines = new Set<string>();
  for (const entry of join) {
    const others = ((await nodejsHost().serversAt(entry, true)) ?? []).filter(server => server !== entry);
    for (const server of others.length > 0 ? others : [entry]) machines.add(server);
  }
  // A machine that has ever run a supervisor may have files, so it does not count as voting-only.
  const sql = 'SELECT listed FROM voting_only WHERE address NOT IN (SELECT address FROM machine)';
  const voters = await withCatalog(connect, async client =>
    (await hasTable(client, 'voting_only')) && (await hasTable(client, 'machine'))
      ? client.query<VotingOnlyNode>(sql)
      : [],
  );
  for (const { listed } of voters) machines.delete(listed);
  return [...machines];
}
