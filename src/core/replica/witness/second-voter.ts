/**
 * Promotes a second member to voter when the leader of a cluster with a witness is the only voter. The member must first keep up
 * steadily, and for longer after each recent takeover, so that a flapping link leaves the cluster with one voter.
 */

import type { RaftServer, ServerId } from '../../raft/index.ts';
import { STORE_BACKOFF, BackgroundTask, type WitnessContext } from './context.ts';
import type { WitnessExchange } from './exchange.ts';
import { isUnfitForPair } from './peer-monitor.ts';

/** The minimum and maximum time that a standby must keep up before its promotion, in election timeouts. */
const MIN_STEADY_TIMEOUTS = 1 / 3;
const MAX_STEADY_TIMEOUTS = 100;
/** The count of recent takeovers resets after this many election timeouts without a takeover. */
const TAKEOVER_RESET_TIMEOUTS = 200;

/** Rejects unless the store works and `member` sees the same store as this node. */
type VerifyStore = (location: string, member: RaftServer) => Promise<unknown>;

export class SecondVoterPromoter {
  readonly #context: WitnessContext;
  readonly #exchange: WitnessExchange;
  readonly #verifyStore: VerifyStore;
  readonly #task: BackgroundTask;
  /** The time since which each standby has kept up without interruption. */
  readonly #steadySinceMs = new Map<ServerId, number>();
  /** The commit index at the previous tick. */
  #lastCommitIndex = 0;
  #recentTakeovers = 0;
  #lastTakeoverMs = -Infinity;

  constructor(context: WitnessContext, exchange: WitnessExchange, verifyStore: VerifyStore) {
    this.#context = context;
    this.#exchange = exchange;
    this.#verifyStore = verifyStore;
    this.#task = new BackgroundTask(context.node, STORE_BACKOFF);
  }

  /** Why the last promotion failed. */
  get problem(): string | undefined {
    return this.#task.problem;
  }

  /** Must be called when this node has become the only voter because its peer was lost. */
  recordTakeover(): void {
    const { nowMs, options } = this.#context;
    if (nowMs - this.#lastTakeoverMs > TAKEOVER_RESET_TIMEOUTS * options.electionTimeoutMs) this.#recentTakeovers = 0;
    this.#recentTakeovers++;
    this.#lastTakeoverMs = nowMs;
    this.#task.reset();
  }

  tick(): void {
    const { node, options, setting, otherMembers, nowMs } = this.#context;
    const { raft } = node;
    const location = setting?.location;
    if (!options.promotesSecondVoter || location === undefined || !node.engine.isLeading || !raft.isOnlyVoter) {
      this.#steadySinceMs.clear();
      return;
    }
    const standbys = otherMembers.filter(({ role }) => role === 'standby');
    for (const { id } of standbys) {
      if (!this.#isKeepingUp(id)) this.#steadySinceMs.delete(id);
      else if (!this.#steadySinceMs.has(id)) this.#steadySinceMs.set(id, nowMs);
    }
    this.#lastCommitIndex = raft.commitIndex;
    const answers = ({ id }: RaftServer): boolean => typeof this.#exchange.latestResponse(id) === 'object';
    const due = standbys.filter(({ id }) => this.#isPromotionDue(id));
    const standby = due.find(answers) ?? due[0];
    const spare = standbys.length === 0 ? otherMembers.find(answers) : undefined;
    if (standby !== undefined) this.#task.run(() => this.#promote(standby, location));
    else if (spare !== undefined) this.#task.run(() => this.#context.assignRole(spare, 'standby'));
  }

  onUnreachable(id: ServerId): void {
    this.#steadySinceMs.delete(id);
  }

  /** Whether a member can write, has replied recently, and has every entry that was committed at the previous tick. */
  #isKeepingUp(id: ServerId): boolean {
    const { node, options, nowMs } = this.#context;
    const progress = node.raft.progress?.get(id);
    if (progress?.state !== 'pipeline' || !progress.countsForQuorum || progress.isDamaged) return false;
    if (isUnfitForPair(progress.disk) || (progress.disk.latencyMs ?? 0) >= options.electionTimeoutMs) return false;
    return progress.match >= this.#lastCommitIndex && nowMs - progress.lastReplyMs < 3 * options.heartbeatMs;
  }

  #isPromotionDue(id: ServerId): boolean {
    const { nowMs, options } = this.#context;
    const answer = this.#exchange.latestResponse(id);
    // A member that restarted since the last takeover was really down, so the takeover does not indicate a flapping link.
    const hasRestarted = typeof answer === 'object' && answer.startedMs > this.#lastTakeoverMs;
    const isSuspect = this.#recentTakeovers > 1 && !hasRestarted;
    const timeouts = isSuspect ? Math.min(2 ** this.#recentTakeovers, MAX_STEADY_TIMEOUTS) : MIN_STEADY_TIMEOUTS;
    return nowMs - (this.#steadySinceMs.get(id) ?? Infinity) >= timeouts * options.electionTimeoutMs;
  }

  /** Promotes a standby to voter. Verifies the witness first, because without it two voters stop when either fails. */
  async #promote(member: RaftServer, location: string): Promise<void> {
    await this.#exchange.send(member, { kind: 'greet' });
    await this.#verifyStore(location, member);
    const { node, setting } = this.#context;
    const isWanted = node.raft.isOnlyVoter && setting?.location === location;
    if (isWanted && this.#isPromotionDue(member.id)) await this.#context.assignRole(member, 'voter');
  }
}
