/**
 * Determines which node a directory belongs to, and how that node starts. The cluster identifies a node by its id and address, so
 * a start with a different id is rejected. A start with a different address is also rejected, unless the node can rejoin as a new
 * member (`moved-directory.ts`).
 *
 * A node with an empty directory is always a new member, because a voter that has lost its data must not vote.
 */

import { isWildcard, type Logger, type Random } from '../../base/host/index.ts';
import { isSameAddress, knownSpelling, listsOnly } from '../../base/lib/address-text.ts';
import { uint32At } from '../../base/lib/bytes.ts';
import { commandText } from '../../base/lib/command-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import type { Configuration, ServerId } from '../../core/raft/index.ts';
import { witnessLocationOf } from '../../core/replica/index.ts';
import { BOOTSTRAP_IDS, RESTORING_STATE, type IdFile, type Identity } from '../../core/replica/id-file.ts';
import type { InfoYaml } from './info-file.ts';
import type { NodeOptions } from '../options.ts';

/**
 * - `found`: the node bootstraps a single-node cluster.
 * - `join`: the node is not yet a member, and ignores Raft messages until it has joined.
 * - `wait`: the operator guarantees that the node was never a member. It accepts the leader that adds it.
 * - `continue`: the node resumes with the data in the directory.
 */
export type StartMode = 'found' | 'join' | 'wait' | 'continue';

/** Chooses the start mode. `isEmpty` means that the log has no entries. Throws DqliteError CONFIGURATION. */
export function startModeOf(
  options: NodeOptions,
  isEmpty: boolean,
  idFile: IdFile,
  info: InfoYaml | undefined,
): StartMode {
  const { directory, id } = options;
  const state = idFile.note('state');
  const isUsed = !isEmpty || (idFile.self !== undefined && state === undefined);
  if (isUsed && options.new === true) {
    throw new DqliteError('CONFIGURATION', `${directory} already belongs to a node`, {
      hint: `remove ${setting('new')}, which is only for the first start of a node`,
    });
  }
  if (!isEmpty && state === 'joining') {
    throw new DqliteError(
      'CONFIGURATION',
      `${directory}: this node has not joined its cluster yet, but the directory already contains a log`,
      { hint: 'move all files except dqlite-node-id out of the directory' },
    );
  }
  // A node that moves to another address has a log, but is not yet a member under its new id.
  const isWaiting = isEmpty ? state !== undefined && state !== RESTORING_STATE : state === 'moving';
  if (isUsed && !(isWaiting && options.join === undefined)) return 'continue';
  if (options.join !== undefined) return 'join';
  if (options.new === true) return 'wait';
  if (isWaiting) {
    throw new DqliteError('CONFIGURATION', `${directory}: this node has not joined its cluster yet`, {
      hint: `start the node with ${setting('join')} and the addresses of the cluster members`,
    });
  }
  const nodeId = id ?? info?.id ?? BOOTSTRAP_IDS[0]!;
  if (BOOTSTRAP_IDS.includes(nodeId)) return 'found';
  // A C dqlite spare has an `info.yaml` but no log, so an empty log does not mean that data was lost.
  if (info?.id === nodeId) return 'wait';
  throw new DqliteError('CONFIGURATION', `${directory} is empty: node ${nodeId} may have lost its data`, {
    hint:
      `start the node with ${setting('join')} and the addresses of the cluster members. If no member ever had this id, you ` +
      `can instead start it once with ${setting('new')} and add it to the cluster manually`,
  });
}

/** Throws DqliteError CONFIGURATION if a node takes an address that the others cannot dial. An existing node keeps its wildcard address. */
export function checkNewAddress({ address }: NodeOptions, startMode: StartMode, idFile: IdFile): void {
  const isKept = startMode === 'continue' && isSameAddress(idFile.self?.address ?? address, address);
  if (isKept || !isWildcard(address)) return;
  throw new DqliteError('CONFIGURATION', `${address} cannot be a node's address, because others cannot connect to it`, {
    hint: `use the IP address or name of this machine. To listen on all interfaces, also set ${setting('bind')}`,
  });
}

/** Chooses the id of a node with an empty log. `recorded` is the id in `dqlite-node-id` or `info.yaml`, if any. */
export function chooseNodeId(
  { id }: NodeOptions,
  startMode: StartMode,
  recorded: ServerId | undefined,
  random: Random,
): ServerId {
  return id ?? recorded ?? (startMode === 'found' ? BOOTSTRAP_IDS[0]! : randomId(random));
}

/** Returns a random 64-bit id for a new member. It is practically certain not to have been used before. */
export function randomId(random: Random): ServerId {
  const bytes = new Uint8Array(8);
  random.fill(bytes);
  const id = (BigInt(uint32At(bytes, 0)) << 32n) | BigInt(uint32At(bytes, 4));
  return id === 0n || BOOTSTRAP_IDS.includes(id) ? randomId(random) : id;
}

/**
 * Returns the id and address of the node that owns a non-empty directory. Throws DqliteError CONFIGURATION if the options specify
 * another node, or if nothing shows that the directory belongs to this node.
 */
export function storedIdentity(
  options: NodeOptions,
  idFile: IdFile,
  info: InfoYaml | undefined,
  { servers }: Configuration,
): Identity {
  const { self: noted } = idFile;
  const hasWitness = witnessLocationOf(idFile) !== undefined;
  const { directory, id: asked } = options;
  const address = knownSpelling(options.address, [noted, ...servers]);
  const rejection = (problem: string, hint: string): DqliteError =>
    new DqliteError('CONFIGURATION', `${directory}: ${problem}`, { hint });
  const id = asked ?? noted?.id ?? info?.id ?? servers.find(server => server.address === address)?.id;
  const members = servers.map(server => `${server.id} at ${server.address}`).join(', ');
  if (id === undefined) {
    const problem = `no member of the cluster in this directory has the address ${address}; the members are ${members}`;
    const [only, ...others] = servers;
    if (only !== undefined && others.length === 0)
      throw rejection(problem, addressChangeHint(options, only, servers, hasWitness));
    throw rejection(problem, ownerHint());
  }
  const self = { id, address };
  const byId = servers.find(server => server.id === id);
  if (byId?.address === address) return self;
  if (noted !== undefined && (noted.id !== id || noted.address !== address)) {
    const owner = servers.find(server => server.address === address);
    const hint =
      noted.id === id
        ? addressChangeHint(options, noted, servers, hasWitness)
        : `omit ${setting('id')}: the node reads its id from the directory and keeps its data`;
    const copied =
      owner === undefined
        ? ''
        : `. If you copied the directory to this node after "dqlite-node recover", add ${setting('id', String(owner.id))} for the first start`;
    throw rejection(`it belongs to node ${noted.id} ${noted.address}, not ${id} ${address}`, `${hint}${copied}`);
  }
  if (servers.length === 0 || (byId === undefined && noted !== undefined)) return self;
  if (byId === undefined) {
    throw rejection(
      `id ${id} is not a member of the cluster in this directory; the members are ${members}`,
      ownerHint(),
    );
  }
  throw rejection(
    `node ${id} has the address ${byId.address} in this directory, not ${address}`,
    addressChangeHint(options, byId, servers, hasWitness),
  );
}

const ownerHint = (): string =>
  `start the node with ${setting('id')} and ${setting('address')} of the member that owns this directory`;

/** Returns a hint on keeping the data after an address change. `former` is the id and address that the cluster knows. */
function addressChangeHint(
  { directory, id, address, join }: NodeOptions,
  former: Identity,
  { length }: Configuration['servers'],
  hasWitness: boolean,
): string {
  if (length > 1 && (join === undefined || id !== undefined)) {
    return (
      `if the address of this node has changed, start it with ${setting('join')} and the addresses of the cluster members, and ` +
      `without ${setting('id')}. Its data is preserved. Otherwise start it with ${setting('address', former.address)}`
    );
  }
  const recover = commandText(['recover', '--dir', directory, '--member', `${former.id},${address},voter`]);
  if (length > 1 && hasWitness) {
    // Do not suggest `recover`: the other node has probably taken over, and its writes would be discarded.
    return (
      `start this node with ${setting('address', former.address)}. If that address is permanently unavailable, run "dqlite-node status". ` +
      `If another node leads, start this one with ${setting('join')} and an empty directory. Otherwise see docs/guides/two-machines.md, "When a node waits"`
    );
  }
  return length > 1
    ? `the other members cannot accept the address change: start this node with ${setting('address', former.address)}. If that address is ` +
        `permanently unavailable, keep the data with "${recover}", then start the other nodes with ${setting('join')} and ` +
        'empty directories'
    : `if the address of this node has changed, run "${recover}" and start the node again. Its data is preserved`;
}

/** Warns if an empty directory would bootstrap a second cluster. Like C dqlite, a node with an explicit id is allowed to. */
export function warnOfSecondCluster(
  { id, address, join }: NodeOptions,
  { servers }: Configuration,
  logger: Logger,
): void {
  if (id === undefined) return;
  const mayBootstrap = join === undefined ? BOOTSTRAP_IDS.includes(id) : listsOnly(join, address);
  if (!mayBootstrap || servers.length < 2) return;
  logger.warn(
    { join: servers.map(server => server.address).join(',') },
    `start this node with ${setting('join')} and these addresses, or it bootstraps a second cluster if it loses its directory. ` +
      `If an application such as LXD manages the members, omit ${setting('join')}, and never restart this node with an empty directory`,
  );
}
