/**
 * Decides what happens to a voter that has lost entries which it had acknowledged. Its disk was replaced by an older
 * copy or by an empty one, so it may have forgotten its term and vote too. The leader ignores its responses, makes it a
 * spare, and makes it a voter again once it has caught up, like any new voter.
 *
 * The leader may change in between. So a barrier with the id of the voter follows the change that makes it a spare.
 * From this barrier the next leader knows that it must make this spare a voter again, unlike other spares (design rules,
 * "Lost entries").
 */

import { findServer, voters } from './configuration.ts';
import type { Configurations } from './membership.ts';
import type { PeerProgress } from './progress.ts';
import type { MembershipChange, Index, ServerId } from './types.ts';

/** The configuration in the entry before `index` has made this voter a spare. */
export interface Demotion {
  readonly server: ServerId;
  readonly index: Index;
}

/** "restore" and a zero, followed by the id. C dqlite treats the entry as an ordinary barrier. */
const MARK = 0x0065726f_74736572n;
const SIZE = 16;

/** Returns the data of the barrier. */
export function encodeDemotion(server: ServerId): Uint8Array {
  const data = new Uint8Array(SIZE);
  const view = new DataView(data.buffer);
  view.setBigUint64(0, MARK, true);
  view.setBigUint64(8, server, true);
  return data;
}

/** Returns the id in a barrier's data; undefined for other barriers. */
export function decodeDemotion(data: Uint8Array): ServerId | undefined {
  if (data.length !== SIZE) return undefined;
  const view = new DataView(data.buffer, data.byteOffset, SIZE);
  return view.getBigUint64(0, true) === MARK ? view.getBigUint64(8, true) : undefined;
}

/**
 * Returns the next membership change that is needed. `demotion`: the newest one that the leader knows and has not tried
 * to undo yet.
 */
export function nextRestoration(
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
