/** Builds the initial state of the consensus core from an open log. */

import { DecodeError } from '../../base/lib/bytes.ts';
import { decodeConfiguration, RaftLog } from '../raft/index.ts';
import type { Configuration, RaftEntry, LogIndex, LoadedState, ServerId, Term } from '../raft/index.ts';
import { damageError } from './damage.ts';
import type { SegmentLayout } from './segment-layout.ts';
import type { Snapshot } from './snapshot-store.ts';

export interface StoredLogState {
  readonly directory: string;
  readonly term: Term;
  readonly vote: ServerId | undefined;
  readonly snapshot: Snapshot | undefined;
  readonly firstIndex: LogIndex;
  readonly segments: readonly SegmentLayout[];
  readonly readEntry: (index: LogIndex) => Promise<RaftEntry>;
}

interface IndexedConfiguration {
  readonly index: LogIndex;
  readonly configuration: Configuration;
}

export async function loadState(content: StoredLogState): Promise<LoadedState> {
  const { firstIndex, segments, snapshot, term, vote } = content;
  // The term before the first entry is known only if a snapshot ends there. 0 means unknown, since no entry has term 0.
  const termBefore = snapshot?.index === firstIndex - 1 ? snapshot.term : 0;
  const log = new RaftLog(firstIndex - 1, termBefore);
  const configurations: IndexedConfiguration[] = [];
  for (const segment of segments) {
    for (let index = segment.firstIndex; index <= segment.lastIndex; index++) {
      const { term: entryTerm, type } = segment.locate(index);
      log.appendStored(entryTerm);
      if (type === 'change') configurations.push(await readConfiguration(content, segment, index));
    }
  }
  // The snapshot's configuration is committed. In the log, only the last configuration can be uncommitted, unless it is
  // at index 1 (raft and disk spec section 5.6, step 10).
  const after = configurations.filter(({ index }) => index > (snapshot?.configurationIndex ?? 0));
  const last = after.pop();
  const lastIsCommitted = last?.index === 1;
  const committed = lastIsCommitted ? last : (after.pop() ?? configurationOf(snapshot));
  const uncommitted = lastIsCommitted ? undefined : last;
  return {
    term,
    votedFor: vote,
    snapshotIndex: snapshot?.index ?? 0,
    snapshotTerm: snapshot?.term ?? 0,
    snapshotConfiguration: snapshot?.configuration,
    snapshotConfigurationIndex: snapshot?.configurationIndex ?? 0,
    log,
    committedConfiguration: committed?.configuration,
    committedConfigurationIndex: committed?.index ?? 0,
    uncommittedConfiguration: uncommitted?.configuration,
    uncommittedConfigurationIndex: uncommitted?.index ?? 0,
  };
}

function configurationOf(snapshot: Snapshot | undefined): IndexedConfiguration | undefined {
  if (snapshot === undefined) return undefined;
  return { index: snapshot.configurationIndex, configuration: snapshot.configuration };
}

async function readConfiguration(
  { directory, readEntry }: StoredLogState,
  segment: SegmentLayout,
  index: LogIndex,
): Promise<IndexedConfiguration> {
  const entry = await readEntry(index);
  try {
    return { index, configuration: decodeConfiguration(entry.data) };
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    const { offset } = segment.locate(index);
    const impact = `this affects entry ${index}, a cluster configuration`;
    throw damageError({ directory, file: segment.name, offset, problem: error.message, impact }, error);
  }
}
