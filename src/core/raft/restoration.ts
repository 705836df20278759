/**
 * Decides what happens to a voter that has lost acknowledged entries. Its disk was replaced by an older or empty copy, so it may
 * have forgotten its term and vote too. The leader ignores its responses, demotes it to a spare, and promotes it again once it
 * has caught up, like any new voter.
 *
 * The leader may change between the demotion and the promotion. A barrier with the voter's id therefore follows the demotion, and
 * tells the next leader which spare to promote (design rules, "Lost entries").
 */

import { findServer, voters } from './configuration.ts';
import type { Configurations } from './membership.ts';
import type { PeerProgress } from './progress.ts';
import type { MembershipChange, LogIndex, ServerId } from './types.ts';

/** Records that the configuration entry at `index - 1` demoted `server` from voter to spare. */
export interface Demotion {
  readonly server: ServerId;
  readonly index: LogIndex;
}

/** The first 8 bytes of a demotion barrier: "restore" and a NUL. The server id follows. C dqlite sees an ordinary barrier. */
const DEMOTION_MAGIC = 0x0065726f_74736572n;
const DEMOTION_SIZE = 16;

export function encodeDemotion(server: ServerId): Uint8Array {
  const data = new Uint8Array(DEMOTION_SIZE);
  const view = new DataView(data.buffer);
  view.setBigUint64(0, DEMOTION_MAGIC, true);
  view.setBigUint64(8, server, true);
  return data;
}

/** Returns the server id in a demotion barrier; undefined for other barriers. */
export function decodeDemotion(data: Uint8Array): ServerId | undefined {
  if (data.length !== DEMOTION_SIZE) return undefined;
  const view = new DataView(data.buffer, data.byteOffset, DEMOTION_SIZE);
  return view.getBigUint64(0, true) === DEMOTION_MAGIC ? view.getBigUint64(8, true) : undefined;
}

/** Returns the next role change needed to restore a voter. `demotion` is the latest demotion that this node has not tried to undo. */
export function nextVoterRestoreChange(
  { current, currentIndex }: Configurations,
  progress: ReadonlyMap<ServerId, PeerProgress>,
  demotion: Demotion | undefined,
): Extract<MembershipChange, { kind: 'assign' }> | undefined {
  const isLatest = demotion !== undefined && demotion.index === currentIndex + 1;
  if (isLatest && findServer(current, demotion.server)?.role === 'spare') {
    return { kind: 'assign', id: demotion.server, role: 'voter' };
  }
  const server = voters(current).find(({ id }) => progress.get(id)?.hasLostEntries === true);
  return server && { kind: 'assign', id: server.id, role: 'spare' };
}
