/**
 * The identity of this node's cluster: 16 random bytes, generated at bootstrap. Members send it when they connect, and reject
 * members of another cluster.
 *
 * A cluster that was bootstrapped by C dqlite has no identity, so its leader proposes one in a log entry. If several leaders do
 * so, the first committed proposal wins.
 */

import type { Clock, Logger, Random } from '../../base/host/types.ts';
import { decodeHex, encodeHex, encodeUtf8 } from '../../base/lib/bytes.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import { PeerWarnings, type Peers } from '../peers/index.ts';
import type { RaftPeer, Raft, Term } from '../raft/index.ts';

/** The file in the data directory that stores the identity. */
interface IdentityFile {
  note(key: string): string | undefined;
  write(self: RaftPeer, changes: Readonly<Record<string, string>>): Promise<void>;
}

const ID_BYTES = 16;
/** The first bytes of a barrier that proposes a cluster identity. C dqlite treats it as an ordinary barrier. */
const ENTRY_MAGIC = encodeUtf8('cluster\0');
export const CLUSTER_KEY = 'cluster';
const PROVISIONAL_KEY = 'provisional-cluster';

export function newClusterId(random: Random): string {
  const bytes = new Uint8Array(ID_BYTES);
  random.fill(bytes);
  return encodeHex(bytes);
}

function encodeClusterEntry(id: string): Uint8Array {
  const data = new Uint8Array(ENTRY_MAGIC.length + ID_BYTES);
  data.set(ENTRY_MAGIC);
  data.set(decodeHex(id), ENTRY_MAGIC.length);
  return data;
}

/** Returns the identity in a barrier's data; undefined for an ordinary barrier. */
function decodeClusterEntry(data: Uint8Array): string | undefined {
  if (data.length !== ENTRY_MAGIC.length + ID_BYTES || ENTRY_MAGIC.some((byte, i) => data[i] !== byte))
    return undefined;
  return encodeHex(data.subarray(ENTRY_MAGIC.length));
}

export class ClusterIdentity {
  readonly #self: RaftPeer;
  readonly #file: IdentityFile;
  readonly #logger: Logger;
  readonly #warnings: PeerWarnings;
  #id: string | undefined;
  /** The term in which this node proposed an identity. */
  #proposedInTerm: Term = 0;
  /** Returns false while this leader is asking the other members whether they already archive under a provisional id. */
  mayCreateId: () => boolean = () => true;
  /** Called when this node learns the identity. */
  onChange: () => void = () => {};
  /** Settles when the identity is on the disk. Never rejects. */
  saved: Promise<void> = Promise.resolve();

  constructor(self: RaftPeer, file: IdentityFile, clock: Clock, logger: Logger) {
    this.#self = self;
    this.#file = file;
    this.#logger = logger;
    this.#warnings = new PeerWarnings(clock, logger);
    this.#id = file.note(CLUSTER_KEY);
  }

  /** The identity as 32 hexadecimal digits; undefined if it is not known yet. */
  get id(): string | undefined {
    return this.#id;
  }

  /**
   * The id that the archive uses until the cluster has an identity. The leader proposes it as the identity, so that the
   * archive stays valid.
   */
  get provisionalId(): string | undefined {
    const id = this.#file.note(PROVISIONAL_KEY);
    return id !== undefined && /^[\da-f]{32}$/.test(id) ? id : undefined;
  }

  /** Persists the provisional id. Rejects with FileError. */
  saveProvisionalId(id: string): Promise<void> {
    return this.#file.write(this.#self, { [PROVISIONAL_KEY]: id });
  }

  /** Adopts the identity if this node has none yet. If it cannot be written, the node learns it again after a restart. */
  learn(id: string): void {
    if (this.#id !== undefined) return;
    this.#id = id;
    this.#logger.info({ cluster: id }, 'cluster id assigned');
    this.saved = this.#file.write(this.#self, { [CLUSTER_KEY]: id }).catch((error: unknown) => {
      this.#logger.warn({ error: messageOf(error) }, 'the cluster id could not be written');
    });
    this.onChange();
  }

  /** Learns the identity if the committed barrier carries one. */
  onBarrierCommitted(data: Uint8Array): void {
    if (this.#id !== undefined) return;
    const cluster = decodeClusterEntry(data);
    if (cluster !== undefined) this.learn(cluster);
  }

  /**
   * Tries to learn the cluster identity; call it at every tick until the identity is known. A follower adopts its leader's
   * identity, and a leader adopts another voter's. If all voters follow this leader and none has an identity, returns the data of
   * a barrier that the leader must propose.
   */
  discover(raft: Raft, peers: Peers, isLeading: boolean, random: Random): Uint8Array | undefined {
    const { leader, role, term, committedConfiguration } = raft;
    const voters = committedConfiguration.servers.filter(server => server.role === 'voter');
    if (role !== 'leader') {
      const known = voters.find(({ id, address }) => id === leader?.id && address === leader.address);
      const cluster = known && peers.inboundOf(known)?.cluster;
      if (cluster !== undefined) this.learn(cluster);
      return undefined;
    }
    // One proposal per term is enough: this node learns the identity when the entry is committed.
    if (!isLeading || !raft.canPropose || this.#proposedInTerm === term) return undefined;
    // Trust only voters that have acknowledged this term's barrier: a member of another cluster may answer at a voter's address.
    const follows = ({ id }: RaftPeer): boolean => (raft.progress?.get(id)?.match ?? 0) >= raft.barrierIndex!;
    const others = voters
      .filter(({ id }) => id !== raft.id)
      .map(voter => (follows(voter) ? peers.inboundOf(voter) : undefined));
    const cluster = others.find(inbound => inbound?.cluster !== undefined)?.cluster;
    if (cluster !== undefined) this.learn(cluster);
    if (cluster !== undefined || others.includes(undefined)) return undefined;
    if (this.provisionalId === undefined && !this.mayCreateId()) return undefined;
    this.#proposedInTerm = term;
    return encodeClusterEntry(this.provisionalId ?? newClusterId(random));
  }

  /** Returns whether to refuse a peer's connection, and logs the reason if so. */
  isRefused({ id, address }: RaftPeer, cluster: string | undefined, isExcluded: boolean): boolean {
    if (isExcluded) {
      const reason = `"recover" has excluded it: stop it, move its directory aside, and start it with ${setting('join')}`;
      this.#warnings.warn(address, reason, 'a peer was refused');
      return true;
    }
    if (id === this.#self.id) {
      const reason =
        'it has the same id as this node: stop one of the two nodes, remove it from the cluster, and let it rejoin';
      this.#warnings.warn(address, reason, 'a peer was refused');
      return true;
    }
    if (cluster === undefined || this.#id === undefined || cluster === this.#id) return false;
    const reason =
      `it belongs to cluster ${cluster}, but this node belongs to ${this.#id}: if one cluster was bootstrapped ` +
      `by mistake, stop its nodes, move their directories aside, and start them with ${setting('join')}; otherwise remove ` +
      'the member whose address belongs to the other cluster';
    this.#warnings.warn(address, reason, 'a peer was refused');
    return true;
  }
}
