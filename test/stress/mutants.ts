/**
 * Bugs planted in the compiled core, one at a time, to check that tests detect them. `find` occurs once in the file under
 * `dist/src/core/raft`, and is replaced with `replace`.
 */

export interface Mutant {
  readonly what: string;
  readonly file: string;
  readonly find: string;
  readonly replace: string;
}

export const MUTANTS: readonly Mutant[] = [
  {
    what: 'a node votes twice in a term, as C dqlite does',
    file: 'election',
    find: 'core.votedFor !== undefined && core.votedFor !== message.candidate',
    replace: 'false',
  },
  {
    what: 'a node votes for a candidate that is missing committed entries',
    file: 'election',
    find: '(message.lastTerm === lastTerm && message.lastIndex < lastIndex)',
    replace: 'false',
  },
  {
    what: 'a vote is sent before it is durable',
    file: 'core',
    find: '!this.#isTermDirty && this.#pendingTermWrites === 0',
    replace: 'true',
  },
  {
    what: 'a candidate counts its vote for itself before it is durable',
    file: 'election',
    find: 'this.#requestVotes(disruptLeader);',
    replace: 'this.#requestVotes(disruptLeader); this.#countVote(core.id);',
  },
  {
    what: 'an entry of an older term is committed by counting replicas',
    file: 'leader',
    find: 'core.log.termAt(index) !== core.term',
    replace: 'false',
  },
  {
    what: 'a new leader appends no barrier entry',
    file: 'raft',
    find: 'this.#leader = new Leader(core, this.#transitions);\n        this.#leader.appendBarrier();',
    replace: 'this.#leader = new Leader(core, this.#transitions);',
  },
  {
    what: 'half of the voters count as a quorum',
    file: 'quorum',
    find: 'Math.floor(count / 2) + 1',
    replace: 'Math.max(1, Math.floor(count / 2))',
  },
  {
    what: 'a follower acknowledges entries that are not durable',
    file: 'follower',
    find: 'this.#unacknowledged.push(this.#matchIndex);',
    replace: 'this.#sendResult(from, 0, this.#matchIndex);',
  },
  {
    what: 'a follower acknowledges entries that it has not matched with the leader',
    file: 'follower',
    find: 'this.#sendResult(from, 0, Math.min(core.storedIndex, this.#matchIndex));\n    }',
    replace: 'this.#sendResult(from, 0, core.storedIndex);\n    }',
  },
  {
    what: 'a follower commits entries that it has not matched with the leader',
    file: 'follower',
    find: 'Math.min(this.#leaderCommit, this.#matchIndex, core.storedIndex)',
    replace: 'Math.min(this.#leaderCommit, core.storedIndex)',
  },
  {
    what: 'entries matched with one leader count as matched with the next',
    file: 'follower',
    find: 'reset() {\n        this.#matchIndex = 0;',
    replace: 'reset() {',
  },
  {
    what: 'a late disk completion counts truncated entries as durable',
    file: 'core',
    find: 'valid = Math.min(valid, truncation - 1);',
    replace: 'valid = Math.min(valid, this.log.lastIndex);',
  },
  {
    what: "a C member's entries beyond the message count as matched",
    file: 'progress',
    find: 'if (!this.mayOverstateMatch(barrierIndex)) {',
    replace: 'if (true) {',
  },
  {
    what: 'two membership changes run concurrently',
    file: 'leader',
    find: 'configurations.isChanging || this.#promotion',
    replace: 'this.#promotion',
  },
  {
    what: 'a membership change starts before an entry of the term is committed',
    file: 'leader',
    find: 'else if (core.commitIndex < this.firstIndex) {',
    replace: 'else if (false) {',
  },
  {
    what: 'a truncated membership change stays in effect',
    file: 'membership',
    find: 'this.#uncommitted = this.#uncommitted.filter(entry => entry.index < index);',
    replace: '',
  },
  {
    what: 'a removed leader counts itself',
    file: 'reads',
    find: 'const own = leaderIsVoter ? 1 : 0;',
    replace: 'const own = 1;',
  },
  {
    what: 'a read is confirmed by responses to earlier probes',
    file: 'confirmation',
    find: 'Math.max(progress.ackedProbe, number)',
    replace: 'Infinity',
  },
  {
    what: 'a lease is used before the barrier is committed',
    file: 'confirmation',
    find: 'if (core.commitIndex < this.#leader.firstIndex)\n            return false;',
    replace: '',
  },
  { what: 'a lease outlives TimeoutNow', file: 'leader', find: 'this.confirmation.endLeases();', replace: '' },
  {
    what: 'a lease is used in a cluster with C voters',
    file: 'confirmation',
    find: ' || !this.#canUseLeases',
    replace: '',
  },
  {
    what: 'a lease counts C voters',
    file: 'confirmation',
    find: 'progress.electionTimeoutMs === Math.round(this.#core.settings.electionTimeoutMs)',
    replace: 'true',
  },
  {
    what: 'a lease lasts two election timeouts',
    file: 'reads',
    find: 'LEASE_FRACTION = 0.8',
    replace: 'LEASE_FRACTION = 2',
  },
  {
    what: 'entries that shrink a database are sent to members that run old versions',
    file: 'replicator',
    find: 'const needsSnapshot = next <= this.#lastWithheldIndex(progress);',
    replace: 'const needsSnapshot = false;',
  },
  {
    what: 'members that run old versions receive a snapshot that is too old',
    file: 'replicator',
    find: 'snapshot.index < wanted',
    replace: 'false',
  },
  {
    what: 'a node votes immediately after a restart',
    file: 'election',
    find: "role === 'leader' || nowMs < this.#rejectVotesUntilMs",
    replace: "role === 'leader'",
  },
  {
    what: 'a node votes soon after it has heard from the leader',
    file: 'election',
    find: 'leader !== undefined || nowMs - lastLeader.atMs < settings.electionTimeoutMs',
    replace: 'leader !== undefined',
  },
  {
    what: 'the only voter of an uncommitted change elects itself at once',
    file: 'election',
    find: 'configurations.isChanging && core.votedFor !== core.id',
    replace: 'false',
  },
  {
    what: 'a leader without a majority does not step down',
    file: 'leader',
    find: "this.#transitions.stepDown('no-quorum');\n        return false;",
    replace: 'return true;',
  },
  {
    what: 'the target of a leadership transfer is missing entries',
    file: 'election',
    find: 'core.log.lastIndex !== message.lastIndex || core.log.lastTerm !== message.lastTerm',
    replace: 'false',
  },
  {
    what: 'a snapshot in flight blocks the next one',
    file: 'follower',
    find: 'transfer?.from.id === peer.id && nowMs - transfer.progressMs < settings.electionTimeoutMs',
    replace: 'transfer !== undefined',
  },
];
