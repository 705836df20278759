/** Witness helpers for `recover`: the warning shown before any change, and turning the witness off in a copy. */

import type { Clock } from '../../../base/host/types.ts';
import type { LogIndex, RaftPeer } from '../../raft/index.ts';
import { describeFailure } from './context.ts';
import { BINDING_KEY, decodeBinding, decodeSetting, encodeSetting, nextVersion, SETTING_KEY } from './notes.ts';
import type { KeyValueFile } from './notes.ts';
import { WitnessStore, type OpenStore } from './store.ts';

/** Returns the witness location recorded in a directory's id file. Throws DqliteError CONFIGURATION if the line is invalid. */
export const witnessLocationOf = (file: KeyValueFile): string | undefined =>
  decodeSetting(file.note(SETTING_KEY))?.location;

/**
 * Resolves with a message that states whether the cluster has continued without this directory, whose log ends at
 * `lastIndex`. It only reads the store. Resolves with undefined if there is no witness.
 */
export async function describeWitness(
  file: KeyValueFile,
  self: RaftPeer,
  lastIndex: LogIndex,
  open: OpenStore,
  clock: Clock,
): Promise<string | undefined> {
  const [setting, binding] = [decodeSetting(file.note(SETTING_KEY)), decodeBinding(file.note(BINDING_KEY))];
  const cluster = file.note('cluster');
  if (setting?.location === undefined || cluster === undefined) return undefined;
  const { location, version } = setting;
  const store = new WitnessStore(location, cluster, open, clock);
  const unknown = 'WARNING: it is not known whether another node has continued alone';
  try {
    const newest = await store.newestCommitted(version);
    if (newest === undefined) return `${unknown}: the witness ${location} has no record of this cluster.`;
    // Check the decision too: the winner of a claim can commit entries before it has recorded its new configuration.
    const reading = binding?.index === newest.index ? await store.decide(binding, undefined, 0) : undefined;
    const decision = reading?.kind === 'armed' ? reading.decision : 'closed';
    const hasLost = typeof decision === 'bigint' && decision !== self.id;
    if (hasLost || newest.index > lastIndex || !newest.voters.includes(String(self.id))) {
      return `WARNING: the witness ${location} shows that another node has continued without this one. Its later writes will be lost. Start that node instead, if it still has its data.`;
    }
    // Until the witness is armed, a leader can continue alone without recording that, so the witness proves nothing.
    if (decision === 'closed' && newest.voters.length > 1) return `${unknown}: the witness ${location} was not armed.`;
    return `The witness ${location} shows no node that has continued without this one.`;
  } catch (error) {
    return `${unknown}: ${describeFailure(error)}.`;
  } finally {
    await store.close();
  }
}

/** Turns the witness off in a copy of a directory, so that the copy never writes to the store of the original. */
export async function detachWitness(file: KeyValueFile, self: RaftPeer, clock: Clock): Promise<void> {
  const setting = decodeSetting(file.note(SETTING_KEY));
  if (setting === undefined) return;
  const off = encodeSetting({ version: nextVersion(setting, clock.wallMs()), origin: 'command' });
  await file.write(self, { [SETTING_KEY]: off, [BINDING_KEY]: undefined });
}
