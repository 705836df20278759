/**
 * Checks the members' roles every few seconds and makes the changes that `roles.ts` returns. It runs on every member,
 * but only the leader acts. go-dqlite's application layer works the same way.
 */

import type { Logger, Timer } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { hasTrait } from '../../base/lib/retryable.ts';
import { REPLACE_AFTER_MS, type RoleOptions } from '../../protocol/report.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import { sleep, type ClientHost } from '../../client/host.ts';
import type { Server, ServerRole } from '../../client/index.ts';
import type { Cluster } from '../../client/admin/cluster.ts';
import { LeaderAccess } from '../../client/admin/leader-access.ts';
import { describeMember, unresponsiveMember } from '../../client/cluster/dial.ts';
import {
  hasSurplusVoter,
  MIN_VOTERS,
  nextRoleChange,
  successorOf,
  type RoleMember,
} from '../../client/cluster/roles.ts';

/** The parts of the node that the role manager needs. */
export interface LeaderNode {
  readonly id: bigint;
  /** The members; undefined unless this node is the leader. */
  readonly members: readonly FollowerState[] | undefined;
  /** Makes a membership change. Resolves with undefined, or with the reason if it was rejected. */
  changeRole(id: bigint, role: ServerRole | undefined): Promise<string | undefined>;
}

export interface FollowerState extends Server {
  /**
   * Whether the leader has received nothing from the member for an election timeout, but at least 3 s. Undefined for
   * the leader itself, and for spares, which do not receive the log and so send no responses.
   */
  readonly isSilent: boolean | undefined;
  /** Whether the member reports that it cannot write. The leader would reject its promotion. */
  readonly isUnwritable: boolean;
}

export interface RoleManagerOptions {
  readonly host: ClientHost;
  readonly logger: Logger;
  readonly node: LeaderNode;
  readonly roles: RoleOptions;
}

/** The state that the attempts of one `handOverVote` share. */
interface VoteHandover {
  readonly cluster: Cluster;
  readonly endMs: number;
  /** The standby that this node has promoted, or may have promoted. */
  successor: bigint | undefined;
}

const MAX_CHECK_INTERVAL_MS = 10_000;
/** The timeout for each request in `handOverVote`, and the time within which a retry can begin. */
const HANDOVER_TIMEOUT_MS = 5000;
const HANDOVER_RETRY_MS = 50;
/** How long a voter without a successor keeps running, because the handover of another voter may need its vote. */
const OTHER_HANDOVER_WAIT_MS = 1000;
/** The members are checked at least this many times within `replaceAfterMs`. */
const CHECKS_PER_REPLACE_DELAY = 4;

export class RoleManager {
  readonly #options: RoleManagerOptions;
  readonly #checkIntervalMs: number;
  /** How long each member has been silent, as seen by this leader. */
  readonly #silentMs = new Map<bigint, number>();
  #lastCheckMs: number;
  #timer: Timer | undefined = undefined;
  #isClosed = false;

  constructor(options: RoleManagerOptions) {
    this.#options = options;
    const { replaceAfterMs = REPLACE_AFTER_MS } = options.roles;
    this.#checkIntervalMs = Math.min(MAX_CHECK_INTERVAL_MS, Math.ceil(replaceAfterMs / CHECKS_PER_REPLACE_DELAY));
    this.#lastCheckMs = options.host.clock.monotonicMs();
    this.#scheduleCheck();
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
  }

  /**
   * Hands this node's vote to a standby before a planned stop. Another node must be or become the leader. Retries if another
   * membership change or a leader change interferes. On any other failure the node remains a voter (design rules, "Stopping voters").
   */
  async handOverVote(members: readonly Server[]): Promise<void> {
    const { host, logger } = this.#options;
    if (!members.some(({ role }) => role === 'standby') && !hasSurplusVoter(members)) return;
    const addresses = members.map(({ address }) => address);
    const startMs = host.clock.monotonicMs();
    const endMs = startMs + HANDOVER_TIMEOUT_MS;
    try {
      const { cluster } = new LeaderAccess(host, addresses);
      const handover: VoteHandover = { cluster, endMs, successor: undefined };
      for (;;) {
        try {
          if ((await this.#tryHandOverVote(handover)) === 'done') return;
          if (host.clock.monotonicMs() - startMs >= OTHER_HANDOVER_WAIT_MS) return;
        } catch (error) {
          if (!isTransient(error) || host.clock.monotonicMs() + HANDOVER_RETRY_MS >= endMs) throw error;
        }
        await sleep(host.clock, HANDOVER_RETRY_MS, true);
      }
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      logger.info({ error: error.message }, 'this node stops, and keeps its vote');
    }
  }

  /** Resolves with the ids of the members that accept connections. A stopping node does not. */
  async findListening(members: readonly Server[]): Promise<bigint[]> {
    const described = await Promise.all(members.map(member => describeMember(this.#options.host, member)));
    return described.filter(({ isUp }) => isUp).map(({ id }) => id);
  }

  async #tryHandOverVote(handover: VoteHandover): Promise<'done' | 'wait'> {
    const { host, node, logger } = this.#options;
    const { cluster, endMs } = handover;
    // A timeout of 0 would mean no limit.
    const servers = await cluster.servers({ timeoutMs: Math.max(1, Math.ceil(endMs - host.clock.monotonicMs())) });
    const voters = servers.filter(({ role }) => role === 'voter').map(({ id }) => id);
    if (!voters.includes(node.id)) return 'done';
    // Check the count too: the leader may have demoted another voter as surplus since the promotion.
    const isReplaced = voters.length > MIN_VOTERS && voters.some(id => id === handover.successor);
    if (!isReplaced && !(await this.#promoteSuccessor(handover, servers)))
      return hasSurplusVoter(servers) ? 'wait' : 'done';
    await cluster.assign(node.id, 'standby', { timeoutMs: HANDOVER_TIMEOUT_MS });
    logger.info({ successor: String(handover.successor) }, 'another node votes in place of this one, which stops');
    return 'done';
  }

  /** Resolves with false if no standby is available. */
  async #promoteSuccessor(handover: VoteHandover, servers: readonly Server[]): Promise<boolean> {
    const { host, node } = this.#options;
    const described = servers.map(async member =>
      member.id === node.id ? unresponsiveMember(member) : describeMember(host, member),
    );
    const successor = successorOf(node.id, await Promise.all(described));
    handover.successor = successor;
    if (successor === undefined) return false;
    try {
      await handover.cluster.assign(successor, 'voter', { timeoutMs: HANDOVER_TIMEOUT_MS });
      return true;
    } catch (error) {
      // If this standby becomes a voter despite a rejection, it replaces another node.
      if (error instanceof DqliteError && error.code === 'SQLITE') handover.successor = undefined;
      throw error;
    }
  }

  #scheduleCheck(): void {
    if (this.#isClosed) return;
    this.#timer = this.#options.host.clock.setTimer(
      this.#checkIntervalMs,
      () => void this.#adjustRoles().then(() => this.#scheduleCheck()),
    );
  }

  /** Makes changes until none is needed or one is rejected. */
  async #adjustRoles(): Promise<void> {
    const { node, roles, logger } = this.#options;
    for (;;) {
      const members = await this.#probeMembers();
      // Another node may have become the leader meanwhile.
      if (this.#isClosed || node.members === undefined) return;
      const change = nextRoleChange(members, node.id, roles);
      if (change === undefined) return;
      const { id, role, reason } = change;
      const error = await node.changeRole(id, role);
      const member = members.find(candidate => candidate.id === id)!.address;
      if (error !== undefined) {
        logger.debug(
          { member, role, reason, error },
          'a role change was rejected: roles will be reevaluated at the next check',
        );
        return;
      }
      if (role === undefined) logger.warn({ member, reason }, 'a member was removed from the cluster');
      else logger.info({ member, role, reason }, 'a member has another role');
    }
  }

  async #probeMembers(): Promise<readonly (RoleMember & { readonly address: string })[]> {
    const { host, node, roles } = this.#options;
    const { replaceAfterMs = REPLACE_AFTER_MS, removeAfterMs = Infinity } = roles;
    const nowMs = host.clock.monotonicMs();
    // Cap the elapsed time: if this process was paused, it cannot know whether the others were silent during the pause.
    const elapsedMs = Math.min(nowMs - this.#lastCheckMs, 2 * this.#checkIntervalMs);
    this.#lastCheckMs = nowMs;
    const members = node.members ?? [];
    for (const id of this.#silentMs.keys()) if (!members.some(member => member.id === id)) this.#silentMs.delete(id);
    // Each probe costs a TLS handshake on the thread that serves clients. Among voters, its result only selects whom to demote.
    const needsProbes =
      members.some(({ role }) => role !== 'voter') ||
      nextRoleChange(members.map(unresponsiveMember), node.id, roles) !== undefined;
    return Promise.all(
      members.map(async member => {
        const { id, address, isSilent } = member;
        const described = needsProbes
          ? await describeMember(host, member)
          : { ...unresponsiveMember(member), isUp: true };
        const isUp = described.isUp && isSilent !== true && !member.isUnwritable;
        const silentMs = (isSilent ?? !isUp) ? (this.#silentMs.get(id) ?? 0) + elapsedMs : 0;
        this.#silentMs.set(id, silentMs);
        return {
          ...described,
          address,
          isUp,
          isOffline: silentMs >= replaceAfterMs,
          shouldRemove: silentMs >= removeAfterMs,
        };
      }),
    );
  }
}

/** Whether a request failed because of a leader change or another membership change. NO_LEADER has been retried already. */
function isTransient(error: unknown): boolean {
  if (!(error instanceof DqliteError)) return false;
  if (error.code === 'SQLITE') return hasReason(error, 'changeInProgress') || hasReason(error, 'invalidRole');
  return hasTrait(error, 'unanswered');
}
