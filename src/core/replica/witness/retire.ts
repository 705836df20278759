/** Stops former members from using the witness after `recover` or a restore has replaced their cluster. */

import type { Clock } from '../../../base/host/types.ts';
import type { LogIndex, RaftPeer } from '../../raft/index.ts';
import { describeFailure } from './context.ts';
import {
  BINDING_KEY,
  decodeBinding,
  decodeSetting,
  encodeSetting,
  nextVersion,
  RECOVERED_KEY,
  SETTING_KEY,
  type KeyValueFile,
} from './notes.ts';
import { WitnessStore, type OpenStore } from './store.ts';

const KEEP_STOPPED_ADVICE = 'make sure that the former members stay stopped';

/**
 * Called after `recover` has written the configuration at `index`. Closes the witness key and marks the old membership as
 * superseded, so that no former member leads alone after a restart. The recovered cluster gets new keys even if that fails.
 * Resolves with warnings. Rejects with FileError, or DqliteError if the file is invalid.
 */
export async function retireWitness(
  file: KeyValueFile,
  self: RaftPeer,
  index: LogIndex,
  open: OpenStore,
  clock: Clock,
): Promise<string[]> {
  const [setting, binding] = [decodeSetting(file.note(SETTING_KEY)), decodeBinding(file.note(BINDING_KEY))];
  const cluster = file.note('cluster');
  if (setting === undefined || cluster === undefined) return [];
  const warnings: string[] = [];
  const { location } = setting;
  let { version } = setting;
  if (location !== undefined) {
    const store = new WitnessStore(location, cluster, open, clock);
    try {
      const id = await store.id();
      if (id === undefined || (binding?.version === setting.version && id !== binding.storeId)) {
        warnings.push(
          `the witness ${location} has no record of this cluster, so it was not closed: ${KEEP_STOPPED_ADVICE}`,
        );
      } else {
        // A node that continued alone may have a later setting. Retire first: the owner of a closed key may take over.
        version = Math.max(version, (await store.newestVersion()) ?? 0);
        for (const used of new Set([version, setting.version])) await store.retire(used, 'replaced');
        const decision = await store.closeNewest();
        const newest = await store.newestCommitted(setting.version);
        if (![undefined, 'closed', String(self.id)].includes(decision)) warnings.push(takeoverWarning(decision!));
        else if (newest !== undefined && (newest.index >= index || !newest.voters.includes(String(self.id)))) {
          warnings.push(
            `the cluster has continued without this node, and may have later writes or still be running: ${KEEP_STOPPED_ADVICE}`,
          );
        }
      }
    } catch (error) {
      warnings.push(notClosedWarning(error));
    }
    await store.close();
  }
  const next = { ...setting, version: nextVersion({ version }, clock.wallMs()) };
  await file.write(self, {
    [SETTING_KEY]: encodeSetting(next),
    [BINDING_KEY]: undefined,
    [RECOVERED_KEY]: String(index),
  });
  return warnings;
}

/**
 * After a restore, closes the original cluster's witness key, and then the connection to the store. If the original cluster
 * is still running, it just arms a new key. Resolves with a warning, if any.
 */
export async function closeOriginalClusterKey(store: WitnessStore): Promise<string | undefined> {
  try {
    const decision = await store.closeNewest();
    return decision === undefined || decision === 'closed' ? undefined : takeoverWarning(decision);
  } catch (error) {
    return notClosedWarning(error);
  } finally {
    await store.close();
  }
}

/**
 * Keeps the node that continued alone in the original cluster from starting again. Two voters keep their setting, so that they
 * are never stopped. Closes the connection to the store. Rejects with DqliteError.
 */
export async function fenceOriginalSurvivor(store: WitnessStore): Promise<void> {
  try {
    // Close first, so that no voter can win a claim after the check.
    await store.closeNewest();
    const version = await store.newestVersion();
    if (version !== undefined && (await store.hasSurvivor(version))) await store.retire(version, 'replaced');
  } finally {
    await store.close();
  }
}

const takeoverWarning = (id: string): string =>
  `node ${id} has taken over, and may have later writes or still be running: ${KEEP_STOPPED_ADVICE}`;
const notClosedWarning = (error: unknown): string =>
  `the witness was not closed, so a former member can still take over: ${KEEP_STOPPED_ADVICE} (${describeFailure(error)})`;
