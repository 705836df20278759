/**
 * Finds out whether a node without a leader is a spare or was removed. The leader sends such a node nothing, not even the
 * configuration that says so (design rules, "Spares and removed members").
 */

import type { Logger } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import type { ClientHost } from '../../client/host.ts';
import type { Server } from '../../client/index.ts';
import { LeaderFinder, requestMembers } from '../../client/transport/leader.ts';

/** The parts of the node that the lookup needs. */
interface AskingNode {
  readonly id: bigint;
  readonly address: string;
  clusterId(): string | undefined;
  /** Returns the addresses to ask. */
  servers(): readonly string[];
  /** Returns false while the node has a leader, or is still joining. */
  shouldAsk(): boolean;
}

/** What the leader has said about a node that does not receive the log. */
interface Standing {
  /** Undefined if the node was removed. */
  readonly role: 'spare' | undefined;
  readonly configuration: { readonly servers: readonly Server[] };
}

const TIMEOUT_MS = 5000;
/** The minimum time between two lookups for requests. */
const MIN_INTERVAL_MS = 500;

export class MembershipLookup {
  readonly #host: ClientHost;
  readonly #logger: Logger;
  readonly #node: AskingNode;
  readonly #finder: LeaderFinder;
  #standing: Standing | undefined = undefined;
  #leader: Server | undefined = undefined;
  /** Infinity while a lookup is running. */
  #nextMs = -Infinity;

  constructor(host: ClientHost, logger: Logger, node: AskingNode) {
    this.#host = host;
    this.#logger = logger;
    this.#node = node;
    this.#finder = new LeaderFinder(host, () => node.servers(), TIMEOUT_MS);
  }

  /** Undefined unless the leader has said that this node is a spare or was removed. */
  get standing(): Standing | undefined {
    return this.#standing;
  }

  get isRemoved(): boolean {
    return this.#standing !== undefined && this.#standing.role === undefined;
  }

  /** Returns the leader that a spare has last found, and looks again in the background. */
  leaderOfSpare(): Server | undefined {
    this.refresh();
    return this.#standing?.role === 'spare' ? this.#leader : undefined;
  }

  /** Must be called when a leader has contacted this node, which therefore receives the log. */
  clear(): void {
    this.#standing = undefined;
  }

  /** Asks the leader in the background, unless the last response is recent. */
  refresh(): void {
    const { clock } = this.#host;
    if (clock.monotonicMs() < this.#nextMs || !this.#node.shouldAsk() || this.#node.servers().length === 0) return;
    this.#nextMs = Infinity;
    void this.#ask().finally(() => (this.#nextMs = clock.monotonicMs() + MIN_INTERVAL_MS));
  }

  async #ask(): Promise<void> {
    this.#finder.clusterId = this.#node.clusterId();
    try {
      const connection = await this.#finder.connect();
      const timer = connection.closeAfter(this.#host.clock, TIMEOUT_MS);
      const servers = await requestMembers(connection).finally(() => {
        timer.cancel();
        connection.close();
      });
      this.#leader = servers?.find(({ address }) => address === connection.memberAddress);
      if (servers !== undefined && this.#node.shouldAsk()) this.#record(servers);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      this.#leader = undefined;
    }
  }

  #record(servers: readonly Server[]): void {
    const { id, address } = this.#node;
    const role = servers.find(server => server.id === id && server.address === address)?.role;
    if (role === 'voter' || role === 'standby') return this.clear();
    const isKnown = this.#standing !== undefined && this.#standing.role === role;
    this.#standing = { role, configuration: { servers } };
    if (isKnown) return;
    if (role === 'spare') return this.#logger.info({ id: String(id) }, 'this node is a spare, and receives no data');
    this.#logger.warn(
      { id: String(id) },
      `this node was removed from its cluster: stop it permanently. If it restarts with ${setting('join')}, it rejoins`,
    );
  }
}
