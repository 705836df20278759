/** On the leader, rejects the transactions that a needed voter has no space for (design rules, "Full disks"). */

import {
  DELETE_FLOOR_BYTES,
  ELECTION_BYTES,
  LOW_SPACE_BYTES,
  MIN_FREE_BYTES,
  RESERVE_BYTES,
} from '../../base/lib/disk-limits.ts';
import type { Finding } from '../../base/lib/finding.ts';
import { PAGE_SIZE, type SpaceDemand } from '../pages/index.ts';
import { majorityOf, voters, type PeerProgress } from '../raft/index.ts';
import { responsiveVoters } from './followers.ts';
import type { RaftLoop } from './raft-loop.ts';
import { canStoreBacklog, MEASURE_INTERVAL_BYTES, type SpaceBudget } from './space-budget.ts';
import { pairFloorBytes, type Budget } from './space-policy.ts';

/** How long `status` reports a rejected write. */
const REJECTION_REPORT_MS = 30_000;
const DELETE_REMEDY =
  'delete less at once. VACUUM needs room for two more copies of the data, and deleting rows that a fork shares takes space: delete the fork first';

export interface VoterSpace {
  readonly address: string;
  /** The spare space that the voter would have after the transaction. */
  readonly remainingBytes: number;
  readonly isWritable: boolean;
  /** Whether rejecting writes would not help this voter to make room. */
  readonly isExhausted: boolean;
}

export interface SpaceRule {
  /** The spare space that a voter must have left. */
  readonly keptBytes: number;
  readonly majority: number;
  /** Whether one healthy voter can continue alone. */
  readonly hasWitness: boolean;
}

/**
 * Returns the voters that are short of space, and that the cluster needs. It needs no voter besides a majority that stays healthy,
 * and no exhausted voter besides a majority that has space. The leader must be able to store the transaction in any case.
 */
export function blockingVoters(
  leader: VoterSpace,
  followers: readonly VoterSpace[],
  { keptBytes, majority, hasWitness }: SpaceRule,
): VoterSpace[] {
  const all = [leader, ...followers];
  const short = all.filter(({ remainingBytes }) => remainingBytes < keptBytes);
  const healthyBytes = hasWitness ? pairFloorBytes(keptBytes) : MIN_FREE_BYTES;
  const healthy = all.filter(({ isWritable, remainingBytes }) => isWritable && remainingBytes >= healthyBytes);
  const isNeeded = (voter: VoterSpace): boolean => {
    if (voter === leader && voter.remainingBytes < ELECTION_BYTES) return true;
    if (healthy.length >= (hasWitness ? 1 : majority)) return false;
    return !voter.isExhausted || all.length - short.length < majority;
  };
  return short.filter(isNeeded);
}

export class SpaceAdmission {
  /** When the last transaction was rejected, and for the lack of space on which voters. */
  lastRejection: { readonly addresses: string; readonly atMs: number } | undefined = undefined;
  readonly #loop: RaftLoop;
  readonly #budget: SpaceBudget;
  readonly #electionTimeoutMs: number;
  /** How much may be admitted before the next check. */
  #creditBytes = 0;

  constructor(loop: RaftLoop, budget: SpaceBudget, electionTimeoutMs: number) {
    this.#loop = loop;
    this.#budget = budget;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  /** A large write can be rejected while every member still has enough space to count as healthy. */
  get findings(): Finding[] {
    const { addresses, atMs = -Infinity } = this.lastRejection ?? {};
    if (this.#loop.clock.monotonicMs() - atMs > REJECTION_REPORT_MS) return [];
    const message = `a write was rejected for lack of disk space on ${addresses}: free some space, or delete data`;
    return [{ kind: 'disk-full', severity: 'warning', message }];
  }

  tick(): void {
    this.#creditBytes = 0;
  }

  /** Returns the error message if a transaction does not fit. It runs inside SQLite's commit, so it starts no other work. */
  rejection(demand: SpaceDemand): string | undefined {
    const wantedBytes = Math.max(demand.pages, demand.unspilledPages) * PAGE_SIZE;
    this.#creditBytes -= wantedBytes;
    if (this.#creditBytes >= 0) return undefined;
    const { clock, raft } = this.#loop;
    this.#budget.measureNow(wantedBytes);
    const budget = this.#budget.current;
    const leader = this.#leaderSpace(demand, budget);
    const followers = this.#followingVoters.map(follower => this.#followerSpace(follower, demand));
    const hasPlenty = [leader, ...followers].every(({ remainingBytes }) => remainingBytes >= LOW_SPACE_BYTES);
    this.#creditBytes = hasPlenty ? MEASURE_INTERVAL_BYTES : 0;
    const blocking = blockingVoters(leader, followers, {
      keptBytes: this.#keptBytes(demand, budget),
      majority: majorityOf(voters(raft.configuration).length),
      hasWitness: raft.witness.isBound && raft.witness.isArmed,
    });
    if (blocking.length === 0) return undefined;
    const addresses = blocking.map(({ address }) => address).join(', ');
    this.lastRejection = { addresses, atMs: clock.monotonicMs() };
    const remedy = demand.mayUseReserve ? DELETE_REMEDY : 'delete data';
    return `database or disk is full: no space for this write on ${addresses}. Free some space, or ${remedy}`;
  }

  #keptBytes({ grows, mayUseReserve, isAdministrative }: SpaceDemand, budget: Budget): number {
    if (isAdministrative === true) return ELECTION_BYTES;
    if (mayUseReserve) return DELETE_FLOOR_BYTES;
    if (!grows) return RESERVE_BYTES;
    // Half of the working space is for pages, so free slots count toward that half.
    const { workingBytes, spareSlotBytes } = budget;
    return RESERVE_BYTES + workingBytes - Math.min(spareSlotBytes, workingBytes / 2);
  }

  /** A voter that is silent or needs a snapshot stores no new entries, so its space is of no use. */
  get #followingVoters(): PeerProgress[] {
    const { clock, log, raft } = this.#loop;
    const responsive = responsiveVoters(raft, clock.monotonicMs() - this.#electionTimeoutMs);
    return responsive.filter(({ state, resumeIndex }) => state !== 'snapshot' && resumeIndex >= log.firstIndex);
  }

  #leaderSpace({ pages, unspilledPages }: SpaceDemand, budget: Budget): VoterSpace {
    const { engine, raft } = this.#loop;
    const { uncommittedBytes } = engine.proposer;
    const { spareBytes, spareSlotBytes, isExhausted } = budget;
    const fileBytes = Math.max(0, uncommittedBytes + unspilledPages * PAGE_SIZE - spareSlotBytes);
    const remainingBytes = spareBytes - uncommittedBytes - pages * PAGE_SIZE - fileBytes;
    return { address: raft.address, remainingBytes, isWritable: raft.disk.state !== 'unwritable', isExhausted };
  }

  /** A follower does not report its free slots, so every page counts for its log and for its page file. */
  #followerSpace(follower: PeerProgress, { pages, unspilledPages }: SpaceDemand): VoterSpace {
    const { engine, log, raft } = this.#loop;
    const { state, spareBytes = Infinity, isExhausted = false } = follower.disk;
    const lagBytes = Math.max(0, log.bytesAfter(follower.resumeIndex - 1) - log.bytesAfter(raft.commitIndex));
    const pendingBytes = lagBytes + engine.proposer.uncommittedBytes;
    const fileBytes = pendingBytes + Math.max(pages, unspilledPages) * PAGE_SIZE;
    return {
      address: follower.peer.address,
      remainingBytes: spareBytes - pendingBytes - pages * PAGE_SIZE - fileBytes,
      isWritable: state !== 'unwritable',
      isExhausted: isExhausted || !canStoreBacklog(follower, log),
    };
  }
}
