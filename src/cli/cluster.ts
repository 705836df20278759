/** `dqlite-node cluster`: shows or changes the cluster configuration, one operation per invocation. */

import { sleep } from '../base/host/index.ts';
import { formatBytes } from '../base/lib/bytes-text.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { toJson } from '../base/lib/json.ts';
import { witnessLocationError } from '../base/lib/witness-location.ts';
import { clusterStatus, type ClusterStatus } from '../client/cluster/index.ts';
import type { ClusterPermissions, Cluster } from '../client/index.ts';
import { LeaderAccess, type ClientHost } from '../client/internal.ts';
import { clusterTargetOf, CONNECTION_OPTIONS } from './connection-options.ts';
import { flag, optionsHelp, parseArguments } from './options.ts';
import { resolveClient, parsePermission, permissionsTable, enforcementText } from './permissions.ts';
import { printData, printText, printErrorText } from './print.ts';
import { quotasTable, runQuota } from './quota.ts';
import {
  describeServers,
  listDatabases,
  parseServerAddress,
  parseServerId,
  resolveServer,
  parseServerRole,
  transferLeadership,
  type TextTable,
} from './shell/cluster-admin.ts';
import { ShellOutput } from './shell/io.ts';
import { createFormatter, type OutputMode } from './shell/modes.ts';
import { witnessText } from './status-text.ts';
import { withUsageErrors, didYouMean, UsageError } from './usage.ts';

const OPTIONS = { json: flag`print JSON`, ...CONNECTION_OPTIONS };

export const USAGE: string = `dqlite-node cluster -s <host:port,...> <command> [--json]

Commands:
  list                     list the members and their roles, and show the leader
  add ID ADDRESS [ROLE]    add a server (default role: spare)
  assign SERVER ROLE       set the role of a server: voter, standby or spare
  remove SERVER            remove a server
  transfer [SERVER]        transfer leadership to a voter (default: the leader chooses one)
  witness [LOCATION|off]   show, set, move or turn off the witness that gives two machines failover: s3://bucket/path,
                           or the absolute path of a shared directory (docs/guides/two-machines.md)
  describe [ADDRESS]       show the failure domain and weight of one server, or of all
  databases                list the databases and their sizes
  freeze DATABASE          make a database reject all writes, for example to move it to another cluster
  unfreeze DATABASE        make it accept writes again
  frozen                   list the frozen databases
  quota PATTERN SIZE|off   limit the size of each matching database, as in: quota 'tenant-*' 500MB
  quotas                   list the quotas
  permissions [on|off]     list client permissions, or turn their enforcement on or off
  grant CLIENT PERMISSION [DATABASE]
                           grant read, write or owner on a database (default: on all), or admin on the cluster
  revoke CLIENT [DATABASE] revoke a client's permission on a database, or all of its permissions

Options:
${optionsHelp(OPTIONS)}

SERVER is a member's id or address, as "list" prints it. CLIENT is a file that contains the client's credentials,
certificate or HTTP token. It can also be a key or name from the output of "permissions", "shared" for all clients that
use the shared key, or "everybody" for all clients.
The cluster secret always gives full access (docs/operations/security.md).`;

/** The arguments of each command, as shown in the usage. */
const SUBCOMMAND_ARGUMENTS: Readonly<Record<string, string>> = {
  list: '',
  add: 'ID ADDRESS [ROLE]',
  assign: 'SERVER ROLE',
  remove: 'SERVER',
  transfer: '[SERVER]',
  witness: '[LOCATION|off]',
  describe: '[ADDRESS]',
  databases: '',
  freeze: 'DATABASE',
  unfreeze: 'DATABASE',
  frozen: '',
  quota: 'PATTERN SIZE|off',
  quotas: '',
  permissions: '[on|off]',
  grant: 'CLIENT PERMISSION [DATABASE]',
  revoke: 'CLIENT [DATABASE]',
};

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const words = commandArguments(positionals);
  const { servers, host } = clusterTargetOf(values);
  const { cluster } = new LeaderAccess(host, servers);
  if (words[0] === 'witness') await runWitness(words[1], { cluster, host, servers }, values.json === true);
  else await runSubcommand(words, cluster, values.json === true ? 'json' : process.stdout.isTTY ? 'box' : 'list');
  return 0;
}

/** Returns the command and its arguments. Throws UsageError if there are too few or too many. */
function commandArguments([command, ...rest]: readonly string[]): string[] {
  if (command === undefined) throw new UsageError('a command is required');
  const words = Object.hasOwn(SUBCOMMAND_ARGUMENTS, command) ? SUBCOMMAND_ARGUMENTS[command] : undefined;
  if (words === undefined) {
    const meant = didYouMean(command, Object.keys(SUBCOMMAND_ARGUMENTS));
    throw new UsageError(`unknown command "cluster ${command}"${meant}`);
  }
  const names = words.split(' ').filter(word => word !== '');
  const missing = names.filter(name => !name.startsWith('[')).slice(rest.length);
  if (missing.length > 0) throw new UsageError(`cluster ${command}: missing ${missing.join(' ')}`);
  if (rest.length > names.length) throw new UsageError(`unexpected argument "${rest[names.length]}"`);
  return [command, ...rest];
}

// oxlint-disable-next-line max-lines-per-function -- a list: one case for each command
async function runSubcommand(
  [command, first, second, third]: string[],
  cluster: Cluster,
  mode: OutputMode,
): Promise<void> {
  switch (command) {
    case 'list': {
      const leader = await cluster.leader();
      const servers = await cluster.servers();
      const rows = servers.map(({ id, address, role }) => [
        id,
        address,
        role,
        address === leader.address ? 'leader' : '',
      ]);
      await printTable(mode, { columns: ['id', 'address', 'role', 'state'], rows });
      break;
    }
    case 'add': {
      const id = withUsageErrors(() => parseServerId(first!));
      const role = third === undefined ? 'spare' : withUsageErrors(() => parseServerRole(third));
      await cluster.add({ id, address: withUsageErrors(() => parseServerAddress(second!)), role });
      break;
    }
    case 'assign': {
      const role = withUsageErrors(() => parseServerRole(second!));
      const { id } = await resolveServer(cluster, first!);
      await cluster.assign(id, role);
      break;
    }
    case 'remove':
      await cluster.remove((await resolveServer(cluster, first!)).id);
      break;
    case 'transfer':
      await transferLeadership(cluster, first);
      break;
    case 'describe':
      await printTable(mode, await describeServers(cluster, first));
      break;
    case 'databases': {
      const table = await listDatabases(cluster);
      const rows = table.rows.map(([name, bytes]) => [name!, formatBytes(Number(bytes))]);
      await printTable(mode, mode === 'box' ? { columns: ['name', 'size'], rows } : table);
      break;
    }
    case 'freeze':
    case 'unfreeze':
      await cluster[command](first!);
      break;
    case 'frozen':
      await printTable(mode, { columns: ['name'], rows: (await cluster.frozen()).map(name => [name]) });
      break;
    case 'quota':
      await runQuota(cluster, first!, second!);
      break;
    case 'quotas':
      await printTable(mode, await quotasTable(cluster, mode === 'box'));
      break;
    case 'permissions': {
      if (first !== undefined && first !== 'on' && first !== 'off') {
        throw new UsageError(`cluster permissions: expected on or off, not "${first}"`);
      }
      await printPermissions(
        mode,
        await (first === undefined ? cluster.permissions() : cluster.enforcePermissions(first === 'on')),
      );
      break;
    }
    case 'grant': {
      const right = withUsageErrors(() => parsePermission(second!));
      const client = await resolveClient(first!, cluster);
      const isMissing = third !== undefined && (await cluster.databases()).every(({ name }) => name !== third);
      await printPermissions(mode, await cluster.grant({ ...client, right, database: third }));
      if (isMissing)
        printErrorText(`database "${third}" does not exist yet: the permission will apply once it is created`);
      if (isMissing && third.includes('*'))
        printErrorText('a grant does not take a pattern: grant each database by its name');
      break;
    }
    case 'revoke': {
      const { client } = await resolveClient(first!, cluster);
      await printPermissions(mode, await cluster.revoke({ client, database: second }));
      break;
    }
  }
}

async function printPermissions(mode: OutputMode, permissions: ClusterPermissions): Promise<void> {
  if (mode === 'json') return printData(toJson(permissions));
  if (permissions.grants.length > 0) await printTable(mode, permissionsTable(permissions));
  printText(enforcementText(permissions));
}

async function printTable(mode: OutputMode, { columns, rows }: TextTable): Promise<void> {
  const format = createFormatter(columns, { mode, headers: undefined, nullText: undefined });
  await new ShellOutput(process.stdout).write(format.rows(rows) + format.end());
}

/** How long to wait for the witness to take effect. An up-to-date standby becomes a voter within this time. */
const PROMOTION_TIMEOUT_MS = 15_000;
const POLL_MS = 200;

interface ClusterTarget {
  readonly cluster: Cluster;
  readonly host: ClientHost;
  readonly servers: readonly string[];
}

/** Runs `cluster witness`. `argument` is a location, `off`, or undefined to only show the witness. */
async function runWitness(argument: string | undefined, target: ClusterTarget, isJson: boolean): Promise<void> {
  if (argument !== undefined) {
    const error = argument === 'off' ? undefined : witnessLocationError(argument);
    if (error !== undefined) throw new UsageError(error);
    await target.cluster.setWitness(argument === 'off' ? undefined : argument);
  }
  const { witness, members, problems } = await (argument === undefined
    ? clusterStatus(target.host, target.servers)
    : statusAfterPromotion(target));
  if (members.length === 0) throw new DqliteError('CONNECTION', problems.join('; '));
  if (isJson) return printData(toJson(witness ?? null));
  printText(witness === undefined ? 'the cluster has no witness' : witnessText(witness));
  if (witness?.reason !== undefined) printText(witness.reason);
  if (witness?.state === 'waiting') printText(problems.join('\n'));
}

/** Waits for the standby promotion that a new witness triggers, then returns the final status. */
async function statusAfterPromotion({ host, servers }: ClusterTarget): Promise<ClusterStatus> {
  const { clock } = host;
  for (const endMs = clock.monotonicMs() + PROMOTION_TIMEOUT_MS; ; await sleep(clock, POLL_MS, true)) {
    const current = await clusterStatus(host, servers);
    const { witness, members } = current;
    const isChanging = witness !== undefined && witness.state !== 'protected' && witness.state !== 'majority';
    const hasPair = members.filter(({ hasAnswered }) => hasAnswered).length > 1;
    if (!isChanging || !hasPair || clock.monotonicMs() > endMs) return current;
  }
}
