/**
 * The feature word of the 32-byte AppendEntriesResult. C leaders store it and never use it. dqlite-node puts its
 * signature in the upper half. This signature promises that the member acknowledges only entries that it has compared
 * with the leader's log (design rules, "Shrinking databases"). The election timeout next to it promises that the member
 * refuses to vote for that time after it has heard from its leader, and after it starts. It is 0 without leases (design
 * rules, "Leases"). The lowest bit promises that the member can apply parts of transactions (design rules, "Large
 * transactions"). The next one asks the leader to announce commits (design rules, "Local reads"). The third one
 * promises that transactions of any size need no more memory on the member (design rules, "The page file"). The fourth
 * one promises that it can apply forks (design rules, "Forks"). The fifth one asks the leader for a snapshot, because
 * the member's databases are damaged (design rules, "Repair"). Bit 5 allows the leader to send page deltas. The core
 * never sets it: `peers` does (design rules, "Page deltas"). Bit 9 allows snapshots that contain shared pages once
 * (design rules, "Forks"). Bit 12 promises that the member, as a leader, rejects clients of old epochs (design rules,
 * "Fencing"). Bit 15 promises that the member, as a leader, rejects writes to frozen databases (design rules, "Frozen
 * databases").
 */

/** The highest byte of the word, by which a dqlite-node member is recognised. */
const DQLITE_NODE = 0xd7n;
const SIGNATURE_SHIFT = 56n;
const TIMEOUT_SHIFT = 32n;
const TIMEOUT_MASK = 0xffffffn;
const ACCEPTS_PARTS = 1n;
const WANTS_COMMITS = 2n;
const HAS_PAGE_FILE = 4n;
const ACCEPTS_FORKS = 8n;
const IS_DAMAGED = 16n;
const ACCEPTS_DELTAS = 32n;
const ACCEPTS_SHARED_PAGES = 1n << 9n;
const FENCES = 1n << 12n;
const FREEZES = 1n << 15n;

export function encodeFeatures(electionTimeoutMs: number, wantsCommits = false, isDamaged = false): bigint {
  const timeout = BigInt(Math.min(Math.round(electionTimeoutMs), Number(TIMEOUT_MASK)));
  const requests = (wantsCommits ? WANTS_COMMITS : 0n) | (isDamaged ? IS_DAMAGED : 0n);
  const bits = ACCEPTS_PARTS | HAS_PAGE_FILE | ACCEPTS_FORKS | ACCEPTS_SHARED_PAGES | FENCES | FREEZES | requests;
  return (DQLITE_NODE << SIGNATURE_SHIFT) | (timeout << TIMEOUT_SHIFT) | bits;
}

function isDqliteNode(features: bigint | undefined): features is bigint {
  return features !== undefined && features >> SIGNATURE_SHIFT === DQLITE_NODE;
}

/** Returns the election timeout of a dqlite-node member in milliseconds; undefined for a C member. */
export function electionTimeoutOf(features: bigint | undefined): number | undefined {
  return isDqliteNode(features) ? Number((features >> TIMEOUT_SHIFT) & TIMEOUT_MASK) : undefined;
}

/** Returns whether a member can apply parts of transactions. */
export function acceptsParts(features: bigint | undefined): boolean {
  return isDqliteNode(features) && (features & ACCEPTS_PARTS) !== 0n;
}

export function hasPageFile(features: bigint | undefined): boolean {
  return isDqliteNode(features) && (features & HAS_PAGE_FILE) !== 0n;
}

export function acceptsForks(features: bigint | undefined): boolean {
  return isDqliteNode(features) && (features & ACCEPTS_FORKS) !== 0n;
}

export function acceptsSharedPages(features: bigint | undefined): boolean {
  return isDqliteNode(features) && (features & ACCEPTS_SHARED_PAGES) !== 0n;
}

export function withDeltas(features: bigint): bigint {
  return features | ACCEPTS_DELTAS;
}

export function acceptsDeltas(features: bigint | undefined): boolean {
  return isDqliteNode(features) && (features & ACCEPTS_DELTAS) !== 0n;
}

export function fences(features: bigint | undefined): boolean {
  return isDqliteNode(features) && (features & FENCES) !== 0n;
}

export function freezes(features: bigint | undefined): boolean {
  return isDqliteNode(features) && (features & FREEZES) !== 0n;
}

export function isDamaged(features: bigint | undefined): boolean {
  return isDqliteNode(features) && (features & IS_DAMAGED) !== 0n;
}

/** Returns whether a member wants to know of each commit at once. */
export function wantsCommits(features: bigint | undefined): boolean {
  return isDqliteNode(features) && (features & WANTS_COMMITS) !== 0n;
}
