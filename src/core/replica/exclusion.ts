/**
 * The lines of `dqlite-node-id` that keep former members out of a recovered cluster (design rules, "Excluded members"). Both
 * sides have the same cluster id, but their logs have diverged, so terms and indexes cannot tell which one is right.
 */

import { isSameAddress } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import type { Recovery } from '../../protocol/report.ts';
import { findServer, type Configuration, type Raft, type RaftPeer, type ServerId } from '../raft/index.ts';
import { decodeLine, nextVersion, type KeyValueFile } from './witness/notes.ts';

const RECOVERY_KEY = 'recovery';
const EXCLUDED_KEY = 'excluded';
/** The value of that key for an old copy (design rules, "Old copies of an only voter"). */
const OLD_COPY = 'old-copy';
const RECOVERY_LINE = /^(\d{1,15}) (\d{1,15})(?: (\d+(?:,\d+)*))?$/;
/** The ids of earlier recoveries are kept up to this number. */
const MAX_EXCLUDED_IDS = 64;

/** Returns the latest recovery in the history of this directory. Throws DqliteError CONFIGURATION if the line is invalid. */
export function readRecovery(file: KeyValueFile): Recovery | undefined {
  return decodeLine(RECOVERY_KEY, RECOVERY_LINE, file.note(RECOVERY_KEY), ([version, index, ids]) => ({
    version: Number(version),
    index: Number(index),
    excluded: ids?.split(',') ?? [],
  }));
}

/** Returns the recovery that replaces the configuration `from` by `to`, in the entry at `index`. */
export function nextRecovery(
  file: KeyValueFile,
  { from, to, index }: { readonly from: Configuration; readonly to: Configuration; readonly index: number },
  wallMs: number,
): Recovery {
  const previous = readRecovery(file);
  const known = new Set([...from.servers.map(({ id }) => String(id)), ...(previous?.excluded ?? [])]);
  const excluded = [...known].filter(id => findServer(to, BigInt(id)) === undefined).slice(0, MAX_EXCLUDED_IDS);
  return { version: nextVersion(previous, wallMs), index, excluded };
}

/** Makes the directory part of a recovered cluster, even if an earlier recovery has excluded it. Rejects with FileError. */
export function writeRecovery(
  file: KeyValueFile,
  self: RaftPeer,
  { version, index, excluded }: Recovery,
): Promise<void> {
  return file.write(self, {
    [RECOVERY_KEY]: `${version} ${index} ${excluded.join()}`.trim(),
    [EXCLUDED_KEY]: undefined,
  });
}

/** Resolves with the recovery that the node at `address` reports, or with undefined if it has none or does not answer. */
type FetchRecovery = (address: string) => Promise<Recovery | undefined>;

/** Distinguishes excluded nodes from new members that have taken their ids. */
export class ExcludedPeers {
  readonly #file: KeyValueFile;
  readonly #raft: Raft;
  readonly #fetchRecovery: FetchRecovery;
  /** For each excluded id, the address of a node that has reported this node's recovery, and so has joined after it. */
  readonly #successors = new Map<ServerId, string>();
  readonly #pendingLookups = new Set<ServerId>();

  constructor(file: KeyValueFile, raft: Raft, fetchRecovery: FetchRecovery) {
    this.#file = file;
    this.#raft = raft;
    this.#fetchRecovery = fetchRecovery;
  }

  /** Returns whether to reject a connection. A member that this node's log does not list yet is accepted when it reconnects. */
  shouldReject(peer: RaftPeer): boolean {
    const { id, configuration, configurationIndex } = this.#raft;
    const recovery = readRecovery(this.#file);
    if (recovery?.excluded.includes(String(peer.id)) !== true) return false;
    // A new member that is still catching up does not know the current members.
    if (configurationIndex < recovery.index || findServer(configuration, id) === undefined) return false;
    const addresses = [findServer(configuration, peer.id)?.address, this.#successors.get(peer.id)];
    if (addresses.some(address => address !== undefined && isSameAddress(address, peer.address))) return false;
    void this.#lookUp(peer, recovery);
    return true;
  }

  async #lookUp({ id, address }: RaftPeer, { version }: Recovery): Promise<void> {
    if (this.#pendingLookups.has(id)) return;
    this.#pendingLookups.add(id);
    // A later version would be a separate recovery of an excluded node.
    if ((await this.#fetchRecovery(address))?.version === version) this.#successors.set(id, address);
    this.#pendingLookups.delete(id);
  }
}

/** Bars this directory from starting again. Resolves with the error that must stop the node. */
export async function markExcluded(file: KeyValueFile, self: RaftPeer): Promise<DqliteError> {
  // If the write fails, the next start looks for the evidence again.
  await file.write(self, { [EXCLUDED_KEY]: 'yes' }).catch(() => {});
  return excludedError();
}

/** Like `markExcluded`, for a directory that is missing commits. `evidence` says which. */
export async function markOldCopy(file: KeyValueFile, self: RaftPeer, evidence: string): Promise<DqliteError> {
  await file.write(self, { [EXCLUDED_KEY]: OLD_COPY }).catch(() => {});
  return oldCopyError(evidence);
}

/** Lets a directory start again as a copy, which excludes no node of the original cluster. Rejects with FileError. */
export function clearExcluded(file: KeyValueFile, self: RaftPeer): Promise<void> {
  return file.write(self, { [EXCLUDED_KEY]: undefined });
}

/** Throws DqliteError CONFIGURATION if the directory is excluded, or its `recovery` line is invalid. */
export function checkNotExcluded(file: KeyValueFile): void {
  readRecovery(file);
  const mark = file.note(EXCLUDED_KEY);
  if (mark === OLD_COPY) throw oldCopyError('an earlier start found a member with later entries');
  if (mark !== undefined) throw excludedError();
}

const excludedError = (): DqliteError =>
  new DqliteError('CONFIGURATION', 'this node is excluded: its cluster was recovered or restored without it', {
    hint:
      `move its data directory aside, and start it with ${setting('join')} and an empty one. The old directory may have writes that the ` +
      'cluster has lost: see docs/operations/disaster-recovery.md, "A lost node returns"',
  });

const oldCopyError = (evidence: string): DqliteError =>
  new DqliteError('CONFIGURATION', `the data directory is an old copy, or has diverged from its cluster: ${evidence}`, {
    hint:
      `if you have restored this directory, move it aside, and start the node with ${setting('join')} and an empty one. If you have restored ` +
      'that of the other member, this one may have the only copy of some commits. See docs/reference/data-directory.md, "Outdated copies"',
  });
