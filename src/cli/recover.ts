/** `dqlite-node recover`: reconfigures the remaining nodes after a cluster has permanently lost its quorum. */

import { existsSync } from 'node:fs';
import path from 'node:path';
import { createClientHost, nodejsHost } from '../base/host/index.ts';
import { isSameAddress } from '../base/lib/address-text.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { ROLES } from '../client/internal.ts';
import type { Configuration, RaftServer } from '../core/raft/index.ts';
import { IdFile } from '../core/replica/id-file.ts';
import { clearExcluded, CLUSTER_KEY, nextRecovery, writeRecovery } from '../core/replica/index.ts';
import { planWitnessRecovery } from '../node/witness.ts';
import { inspectRecoverable, forceConfiguration, type RecoverableState } from '../recovery/index.ts';
import { archiveLocationOf, S3_OPTIONS } from './archive-options.ts';
import { askConfirmation } from './confirm.ts';
import { checkMemberAddress, clientProtectionOf, TLS_OPTIONS } from './connection-options.ts';
import { flag, repeated, text, optionsHelp, parseOptions } from './options.ts';
import { printLine, printText, printErrorText } from './print.ts';
import { checkQuorumIsLost } from './recover-check.ts';
import { idOption, requiredOption, UsageError } from './usage.ts';

const OPTIONS = {
  dir: text('PATH')`the data directory`,
  member: repeated('ID,ADDRESS,ROLE')`a member of the new cluster; ROLE is voter, standby or spare; can be repeated`,
  copy: flag`the directory is a copy, and the original cluster keeps running: contact neither its members nor its witness`,
  force: flag`do not ask the removed members whether they still have a leader`,
  yes: flag`do not ask for confirmation`,
  'secret-file': text('FILE')`the cluster secret, to ask the removed members (or DQLITE_SECRET_FILE, or the contents in
    DQLITE_SECRET)`,
  ...TLS_OPTIONS,
  ...S3_OPTIONS,
};

export const USAGE: string = `dqlite-node recover --dir <path> --member <id>,<address>,<role> [--member ...] [--yes]

A cluster that has permanently lost a majority of its voters cannot elect a leader. This command replaces the membership
in the data directory of a stopped dqlite-node or C dqlite node. Writes stored only on the lost nodes are lost.

  1. Stop all remaining nodes and back up their directories.
  2. Choose the directory with the most recent log: the highest term of the last entry, then the highest index.
     recover prints both before it asks for confirmation.
  3. Run recover on that directory, with its node as the only member. "dqlite-node inspect" shows the node's id.
  4. Start that node with --join. Start the others with --join and empty directories; they copy its data.

recover first asks the members that it would remove. It refuses if they have a leader or a majority of the voters, or
if one of them is running but cannot be asked.

If you specify several members, recover prints how to start them. If the cluster has a witness, recover tells it that
the former members must not take over. The S3 options are for that.

${optionsHelp(OPTIONS)}`;

/** go-dqlite files that also list members. */
const GO_DQLITE_FILES = ['cluster.yaml', 'info.yaml'];

export async function run(args: string[]): Promise<number> {
  const values = parseOptions(args, OPTIONS);
  const dir = requiredOption('dir', values.dir);
  const configuration = parseMembers(values.member ?? []);
  const s3 = archiveLocationOf(undefined, values);
  const host = nodejsHost();
  const present = await inspectRecoverable(host, dir);
  const idFile = await IdFile.open(host.files, dir);
  const { self } = idFile;
  if (self !== undefined && !configuration.servers.some(({ id }) => id === self.id)) {
    throw new DqliteError('CONFIGURATION', `${dir} belongs to node ${self.id}, but no --member has that id`, {
      hint: `add --member ${self.id},${self.address},voter`,
    });
  }
  const removed = removedMembers(present.configuration, configuration).map(({ address }) => address);
  if (removed.length > 0 && values.copy !== true && values.force !== true) {
    const clientHost = createClientHost(host, clientProtectionOf(values));
    for (const line of await checkQuorumIsLost(clientHost, removed, idFile.note(CLUSTER_KEY))) printLine(line);
  }
  const witness = await planWitnessRecovery(host, idFile, {
    lastIndex: present.lastIndex,
    isCopy: values.copy === true,
    s3,
  });
  printText(recoveryPlanText(dir, present, configuration));
  if (witness.plan.length > 0) printText(`${witness.plan.join('\n')}\n`);
  if (values.yes !== true && !(await askConfirmation())) {
    printText('Nothing was changed.');
    return 1;
  }
  const index = await forceConfiguration(host, dir, configuration);
  printText(`Wrote the new membership to ${dir} as entry ${index}.`);
  if (self !== undefined) {
    const change = { from: present.configuration, to: configuration, index };
    if (values.copy === true) await clearExcluded(idFile, self);
    else await writeRecovery(idFile, self, nextRecovery(idFile, change, host.clock.wallMs()));
  }
  for (const warning of await witness.finish(index)) printErrorText(`warning: ${warning}`);
  const goFiles = GO_DQLITE_FILES.filter(file => existsSync(path.join(dir, file)));
  if (goFiles.length > 0) {
    printText(`Check the addresses in ${goFiles.join(' and ')}, which recover does not update.`);
  }
  printText(nextSteps(configuration));
  return 0;
}

function nextSteps({ servers }: Configuration): string {
  const join = servers.map(({ address }) => address).join(',');
  if (servers.length === 1) {
    return `
Next:
  1. start this node as usual, with --join and the addresses of all nodes
  2. start the other nodes with the same --join and empty directories; they copy the data from this node`;
  }
  const commands = servers.map(({ id, address }) => `     --id ${id} --address ${address} --join ${join}`);
  return `
Next:
  1. replace each other member's data directory with a copy of this one
  2. start each member (--id is only needed the first time):
${commands.join('\n')}`;
}

/** Parses the `--member` options. Throws UsageError if the members cannot form a cluster. */
function parseMembers(texts: readonly string[]): Configuration {
  if (texts.length === 0) throw new UsageError('--member is required, once for each member of the new cluster');
  const servers = texts.map(parseMember);
  for (const [position, { id, address }] of servers.entries()) {
    const before = servers.slice(0, position);
    if (before.some(other => other.id === id)) throw new UsageError(`--member: two members have the id ${id}`);
    if (before.some(other => isSameAddress(other.address, address))) {
      throw new UsageError(`--member: two members have the address ${address}`);
    }
  }
  if (servers.some(({ role }) => role === 'voter')) return { servers };
  throw new UsageError('--member: at least one member must be a voter');
}

function parseMember(text: string): RaftServer {
  const [idText, address, roleText, ...rest] = text.split(',').map(part => part.trim());
  const role = ROLES.find(name => name === roleText);
  if (address === undefined || address === '' || role === undefined || rest.length > 0) {
    throw new UsageError(`--member must be <id>,<address>,<${ROLES.join('|')}>, not "${text}"`);
  }
  const id = idOption('member', idText!, 1n);
  checkMemberAddress(address, '--member');
  return { id, address, role };
}

function removedMembers(present: Configuration, next: Configuration): RaftServer[] {
  return present.servers.filter(({ id }) => !next.servers.some(server => server.id === id));
}

function recoveryPlanText(dir: string, present: RecoverableState, next: Configuration): string {
  const { lastIndex, lastTerm, configuration } = present;
  const removed = removedMembers(configuration, next);
  const lines = [
    `${dir}: the log ends with entry ${lastIndex} of term ${lastTerm}.`,
    '',
    'Current members:',
    ...configuration.servers.map(serverText),
    '',
    'New members:',
    ...next.servers.map(serverText),
    '',
    removed.length === 0
      ? 'No members are removed.'
      : `Removed: ${removed.map(({ id }) => String(id)).join(', ')}. Never restart these nodes with their current data.`,
    'Transactions that are not in this directory will be lost. If another remaining node has a more recent log, recover',
    `its directory instead. A log is more recent if it ends in a term above ${lastTerm}, or in term ${lastTerm} after entry ${lastIndex}.`,
    '',
  ];
  return lines.join('\n');
}

function serverText({ id, address, role }: RaftServer): string {
  return `  ${id} at ${address}, ${role}`;
}
