/**
 * The feature word of the 32-byte AppendEntriesResult. C dqlite ignores it. Bit 0 must stay clear, or a cowsql leader
 * misreads bits 16-31 as a full disk. Quoted names are design rules.
 * - Top byte: the dqlite-node signature. The member acknowledges only entries that it has compared with the leader's log
 * ("Shrinking databases").
 * - Bits 32-55: the election timeout, or 0 without leases. The member refuses to vote for this long after it hears from its
 * leader, and after it starts ("Leases").
 * - Bits 1, 4 and 5: the flags in `FLAGS`. Bits 0, 2-3, 9, 12-13 and 15: ignored. 1.0.0-rc.5 sets them, so do not reuse them.
 * - Bits 6-8 and 10-11: the low and high bits of the member's level of spare disk space ("Full disks").
 * - Bit 14: the spare space is at least 1 GiB, and bits 51-55 hold its level instead of the top of the election timeout.
 * - Bits 16-17: the state of the member's disk. Bits 18-31: its latency in milliseconds, or 0 if unknown ("Slow disks").
 */

import { MIB } from '../../base/lib/bytes.ts';
import type { DiskReport, DiskState } from './types.ts';

/** The position of each flag in the word. */
const FLAGS = {
  /** Clients read the member's local replica, so it asks the leader to announce each commit ("Local reads"). */
  wantsCommitAnnouncements: 1,
  /** The member's databases are damaged, so it asks the leader for a snapshot ("Repair"). */
  isDamaged: 4,
  /** The member accepts page deltas. `peers` sets this bit; the core never does ("Page deltas"). */
  acceptsDeltas: 5,
} as const;

type MemberFlag = keyof typeof FLAGS;

const bitOf = (flag: MemberFlag): bigint => 1n << BigInt(FLAGS[flag]);

/** The highest byte of the word, by which a dqlite-node member is recognised. */
const DQLITE_NODE_SIGNATURE = 0xd7n;
const SIGNATURE_SHIFT = 56n;
const TIMEOUT_SHIFT = 32n;
const TIMEOUT_MASK = 0xffffffn;
const ALL_FLAGS = Object.values(FLAGS).reduce((mask, bit) => mask | (1n << BigInt(bit)), 0n);
const ACCEPTS_DELTAS = bitOf('acceptsDeltas');
const DISK_STATE_SHIFT = 16n;
const DISK_STATE_MASK = 3n;
const DISK_LATENCY_SHIFT = 18n;
const DISK_LATENCY_MASK = 0x3fffn;
/** The states by their code, from best to worst. */
const DISK_STATES: readonly DiskState[] = ['healthy', 'impaired', 'unwritable'];
/** The code of an unwritable disk that is exhausted. */
const EXHAUSTED_CODE = 3n;

/** The spare space that each level guarantees, in steps of about 26%. Level 0 stands for an unknown or larger amount. */
const SPARE_LEVELS: readonly number[] = [
  Infinity,
  0,
  ...Array.from({ length: 30 }, (_, step) => MIB * 2 ** (step / 3)),
];
const SPARE_LEVEL_BITS = [6n, 7n, 8n, 10n, 11n];
const SPARE_LEVEL_MASK = SPARE_LEVEL_BITS.reduce((mask, bit) => mask | (1n << bit), 0n);
/** The larger scale continues those steps to 256 GiB, and then doubles. It leaves the small scale at level 0. */
const LARGE_SPARE_LEVELS: readonly number[] = Array.from(
  { length: 32 },
  (_, step) => 1024 * MIB * 2 ** Math.max(step / 3, step - 16),
);
const HAS_LARGE_LEVEL = 1n << 14n;
const LARGE_LEVEL_SHIFT = 51n;
const LARGE_LEVEL_MASK = 0x1fn << LARGE_LEVEL_SHIFT;

/** What is assumed of a member that reports nothing. */
export const UNMEASURED_DISK: DiskReport = { state: 'healthy', latencyMs: undefined };

/** Returns the word of this node, without the disk report and `acceptsDeltas`. */
export function encodeFeatures(electionTimeoutMs: number, wantsCommits = false, isDamaged = false): bigint {
  const timeout = BigInt(Math.min(Math.round(electionTimeoutMs), Number(TIMEOUT_MASK)));
  let bits = 0n;
  if (wantsCommits) bits |= bitOf('wantsCommitAnnouncements');
  if (isDamaged) bits |= bitOf('isDamaged');
  return (DQLITE_NODE_SIGNATURE << SIGNATURE_SHIFT) | (timeout << TIMEOUT_SHIFT) | bits;
}

export function isDqliteNode(features: bigint | undefined): features is bigint {
  return features !== undefined && features >> SIGNATURE_SHIFT === DQLITE_NODE_SIGNATURE;
}

/** Returns the election timeout of a dqlite-node member in milliseconds; undefined for a C member. */
export function electionTimeoutOf(features: bigint | undefined): number | undefined {
  if (!isDqliteNode(features)) return undefined;
  const word = (features & HAS_LARGE_LEVEL) === 0n ? features : features & ~LARGE_LEVEL_MASK;
  return Number((word >> TIMEOUT_SHIFT) & TIMEOUT_MASK);
}

/** Returns the flags of a word as a small integer, which `hasFlag` tests without allocating. A C member has none. */
export function flagsOf(features: bigint | undefined): number {
  return isDqliteNode(features) ? Number(features & ALL_FLAGS) : 0;
}

export function hasFlag(flags: number, flag: MemberFlag): boolean {
  return (flags & (1 << FLAGS[flag])) !== 0;
}

export function withDeltas(features: bigint): bigint {
  return features | ACCEPTS_DELTAS;
}

export function acceptsDeltas(features: bigint | undefined): boolean {
  return hasFlag(flagsOf(features), 'acceptsDeltas');
}

export function withDiskReport(features: bigint, disk: DiskReport): bigint {
  const { state, latencyMs = 0, spareBytes = Infinity, isExhausted = false } = disk;
  const latency = BigInt(Math.min(latencyMs, Number(DISK_LATENCY_MASK)));
  const code = isExhausted && state === 'unwritable' ? EXHAUSTED_CODE : BigInt(DISK_STATES.indexOf(state));
  return (
    features | encodeSpareBytes(spareBytes, features) | (code << DISK_STATE_SHIFT) | (latency << DISK_LATENCY_SHIFT)
  );
}

export function diskReportOf(features: bigint | undefined): DiskReport {
  if (!isDqliteNode(features)) return UNMEASURED_DISK;
  const code = (features >> DISK_STATE_SHIFT) & DISK_STATE_MASK;
  return {
    state: DISK_STATES[Number(code)] ?? 'unwritable',
    latencyMs: Number((features >> DISK_LATENCY_SHIFT) & DISK_LATENCY_MASK) || undefined,
    spareBytes: decodeSpareBytes(features),
    isExhausted: code === EXHAUSTED_CODE,
  };
}

function encodeSpareBytes(spareBytes: number, features: bigint): bigint {
  if (spareBytes === Infinity) return 0n;
  const largeLevel = LARGE_SPARE_LEVELS.findLastIndex(bytes => bytes <= spareBytes);
  if (largeLevel !== -1) {
    // Only leases with an election timeout of over 8 minutes occupy these bits.
    const areBitsFree = (features & LARGE_LEVEL_MASK) === 0n;
    return areBitsFree ? HAS_LARGE_LEVEL | (BigInt(largeLevel) << LARGE_LEVEL_SHIFT) : 0n;
  }
  const level = SPARE_LEVELS.findLastIndex(bytes => bytes <= spareBytes);
  return SPARE_LEVEL_BITS.reduce((word, bit, position) => word | (BigInt((level >> position) & 1) << bit), 0n);
}

function decodeSpareBytes(features: bigint): number | undefined {
  if ((features & HAS_LARGE_LEVEL) !== 0n)
    return LARGE_SPARE_LEVELS[Number((features & LARGE_LEVEL_MASK) >> LARGE_LEVEL_SHIFT)];
  if ((features & SPARE_LEVEL_MASK) === 0n) return undefined;
  const level = SPARE_LEVEL_BITS.reduce((sum, bit, position) => sum | (Number((features >> bit) & 1n) << position), 0);
  return SPARE_LEVELS[level];
}

/** Returns 0 for a member that is fit to lead, and up to 2 for one that should leave that to a member of a lower rank. */
export function leadershipRank(member: { readonly disk: DiskReport; readonly isDamaged: boolean }): number {
  return DISK_STATES.indexOf(member.isDamaged ? 'unwritable' : member.disk.state);
}
