/** What the user may do. The node checks every request, so this only decides what the page offers and keeps. */

import { fetchJson } from './node.ts';
import type { ClientAccess } from './responses.ts';

/** The latest answer for each database that the user has selected. */
const answers = new Map<string, ClientAccess>();
let latest: ClientAccess | undefined;

export const mayAdminister = (): boolean => latest?.admin ?? false;

export const mayReadAll = (): boolean => latest?.readAll ?? false;

export const ownsAnyDatabase = (): boolean => latest?.ownsAny ?? false;

export const may = (right: 'write' | 'owner', database: string): boolean =>
  answers.get(database)?.[right] ?? mayAdminister();

/** Whether the node has accepted the user since the page was loaded. */
export const wasSignedIn = (): boolean => latest !== undefined;

/** Asks the node. Resolves with `lost` if the page may hold data that the user can no longer read. Rejects like `fetchJson`. */
export async function updateAccess(database: string): Promise<'same' | 'changed' | 'lost'> {
  const access = await fetchJson<ClientAccess>(`access?${new URLSearchParams({ database })}`);
  const [before, beforeHere] = [latest, answers.get(database)];
  latest = access;
  answers.set(database, access);
  const isLost =
    (['admin', 'readAll'] as const).some(right => before?.[right] && !access[right]) ||
    (['read', 'owner'] as const).some(right => beforeHere?.[right] && !access[right]);
  if (isLost) return 'lost';
  return JSON.stringify(beforeHere) === JSON.stringify(access) ? 'same' : 'changed';
}
