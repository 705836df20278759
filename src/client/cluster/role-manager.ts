/**
 * Checks the members' roles every few seconds and makes the changes that `roles.ts` returns. It runs on every member,
 * but only the leader acts. go-dqlite's application layer works the same way.
 */

import type { Logger, Timer } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { REPLACE_AFTER_MS, type RoleOptions } from '../../protocol/report.ts';
import type { ClientHost } from '../host.ts';
import type { Server, ServerRole } from '../index.ts';
import { LeaderAccess } from '../admin/leader-access.ts';
import { describeMember, unresponsiveMember } from './dial.ts';
import { nextRoleChange, successorOf, type RoleMember } from './roles.ts';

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

const MAX_CHECK_INTERVAL_MS = 10_000;
/** The timeout for each request in `handOverVote`. */
const HANDOVER_TIMEOUT_MS = 5000;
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

  /** Hands this node's vote to a standby before a planned stop. The node must not be the leader. On any failure it remains a voter. */
  async handOverVote(members: readonly { readonly address: string }[]): Promise<void> {
    const { host, node, logger } = this.#options;
    const options = { timeoutMs: HANDOVER_TIMEOUT_MS };
    const addresses = members.map(({ address }) => address);
    try {
      const { cluster } = new LeaderAccess(host, addresses);
      const described = (await cluster.servers(options)).map(async member =>
        member.id === node.id ? unresponsiveMember(member) : describeMember(host, member),
      );
      const successor = successorOf(node.id, await Promise.all(described));
      if (successor === undefined) return;
      await cluster.assign(successor, 'voter', options);
      await cluster.assign(node.id, 'standby', options);
      logger.info({ successor: String(successor) }, 'another node votes in place of this one, which stops');
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      logger.info({ error: error.message }, 'this node stops, and keeps its vote');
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
