/** A Raft core without a cluster. The tests act as the other members. */

import { encodeConfiguration, type Configuration } from './configuration.ts';
import type { AppendEntries, InstallSnapshot, RaftMessage } from './messages.ts';
import type { LoadedState, RaftOptions } from './options.ts';
import { RaftLog } from './raft-log.ts';
import { Raft } from './raft.ts';
import type { RaftEntry, LogIndex, RaftInput, RaftOutput, RaftPeer, RaftRole, ServerId, Term } from './types.ts';

type Plain = Exclude<RaftMessage, InstallSnapshot>;

export const ELECTION_TIMEOUT_MS = 1000;
const HEARTBEAT_MS = 100;

export function peer(id: number): RaftPeer {
  return { id: BigInt(id), address: `n${id}` };
}

export interface SingleOptions {
  readonly term?: Term;
  readonly votedFor?: ServerId;
  /** Terms of the entries after the first one, which is a configuration of term 1. */
  readonly terms?: readonly Term[];
  readonly voters?: number;
  /** A later configuration in the log that may not be committed. */
  readonly uncommitted?: { readonly index: LogIndex; readonly voters: number };
  /** The committed configuration, if it is not the first entry. */
  readonly committed?: { readonly index: LogIndex; readonly configuration: Configuration };
  readonly settings?: Partial<RaftOptions>;
}

/** Node 1 of a cluster. It started long enough ago that it may vote. */
export class Single {
  readonly raft: Raft;
  /** Its role right after the start. */
  readonly startRole: RaftRole;
  nowMs = 0;

  constructor({
    term = 1,
    votedFor,
    terms = [],
    voters = 3,
    committed,
    uncommitted,
    settings = {},
  }: SingleOptions = {}) {
    const log = new RaftLog(0, 0);
    for (const one of [1, ...terms]) log.appendStored(one);
    const state: LoadedState = {
      term,
      votedFor,
      snapshotIndex: 0,
      snapshotTerm: 0,
      log,
      committedConfiguration: committed?.configuration ?? configurationOf(voters),
      committedConfigurationIndex: committed?.index ?? 1,
      uncommittedConfiguration: uncommitted === undefined ? undefined : configurationOf(uncommitted.voters),
      uncommittedConfigurationIndex: uncommitted?.index ?? 0,
    };
    const timing = { heartbeatMs: HEARTBEAT_MS, electionTimeoutMs: ELECTION_TIMEOUT_MS };
    this.raft = new Raft({ ...peer(1), ...timing, leases: true, mayBeOldCopy: false, ...settings }, state);
    this.step({ kind: 'start' });
    this.startRole = this.raft.role;
    this.nowMs += ELECTION_TIMEOUT_MS;
    // The first tick is late, which changes nothing.
    this.step({ kind: 'tick' });
  }

  step(input: RaftInput): RaftOutput[] {
    return this.raft.step(input, this.nowMs);
  }

  receive(from: number, message: Plain): RaftOutput[] {
    return this.step({ kind: 'received', from: peer(from), message });
  }

  tick(): RaftOutput[] {
    this.nowMs += HEARTBEAT_MS;
    return this.step({ kind: 'tick' });
  }

  /** Ticks until there are outputs, and returns them. */
  tickUntilOutput(): RaftOutput[] {
    for (let i = 0; i < 100; i++) {
      const outputs = this.tick();
      if (outputs.length > 0) return outputs;
    }
    return [];
  }

  /** Gets node 1 elected by nodes 2 and up. The barrier is not stored yet. Returns the outputs of the last step. */
  lead(): RaftOutput[] {
    this.tickUntilOutput();
    const { term, configuration } = this.raft;
    const others = Math.floor(configuration.servers.length / 2);
    let outputs: RaftOutput[] = [];
    for (const preVote of [true, false]) {
      for (let from = 2; from < 2 + others; from++) {
        outputs = this.receive(from, { kind: 'requestVoteResult', term: term + 1, granted: true, preVote });
      }
      if (preVote) this.step({ kind: 'termStored' });
    }
    return outputs;
  }

  /** Node `from` acknowledges all entries up to `lastIndex`. */
  acknowledge(from: number, lastIndex: number, features?: bigint): RaftOutput[] {
    const { term } = this.raft;
    return this.receive(from, { kind: 'appendEntriesResult', term, rejected: 0, lastIndex, features });
  }
}

/** An InstallSnapshot of node 2 that ends with entry 9, term 2. */
export function snapshotFor(single: Single): InstallSnapshot {
  return {
    kind: 'installSnapshot',
    term: 2,
    lastIndex: 9,
    lastTerm: 2,
    configurationIndex: 1,
    configuration: single.raft.configuration,
  };
}

/** Node 2 offers that snapshot. Returns the kinds of the outputs. */
export function offerSnapshot(single: Single): string[] {
  return kinds(single.step({ kind: 'snapshotOffered', from: peer(2), message: snapshotFor(single) }));
}

export function sent(outputs: readonly RaftOutput[]): { readonly to: number; readonly message: Plain }[] {
  return outputs.flatMap(output =>
    output.kind === 'send' ? [{ to: Number(output.to.id), message: output.message }] : [],
  );
}

export function kinds(outputs: readonly RaftOutput[]): string[] {
  return outputs.map(output => (output.kind === 'send' ? output.message.kind : output.kind));
}

export function command(term: Term, value = 0): RaftEntry {
  return { term, type: 'command', data: new Uint8Array(8).fill(value) };
}

export function append(
  term: Term,
  previousIndex: number,
  previousTerm: Term,
  entries: readonly RaftEntry[] = [],
  commitIndex = 0,
): AppendEntries {
  return { kind: 'appendEntries', term, previousIndex, previousTerm, commitIndex, entries };
}

export function change(term: Term, voters: number): RaftEntry {
  return { term, type: 'change', data: encodeConfiguration(configurationOf(voters)) };
}

function configurationOf(voters: number): Configuration {
  return { servers: Array.from({ length: voters }, (_, i) => ({ ...peer(i + 1), role: 'voter' })) };
}
