/**
 * Describes a cluster in its archive: its members, when the archive began, and where its data came from. A record is
 * not encrypted, so that a node without the secret can still tell whose archive it has found.
 */

import type { Objects } from '../host/types.ts';
import { decodeUtf8, encodeUtf8 } from '../lib/bytes.ts';
import type { RestoredFrom } from './archived-node.ts';
import { sortKey } from './format/names.ts';
import { SortedFolder, type Stored } from './read/sorted-folder.ts';

export type Origin = { readonly kind: 'bootstrapped' } | ({ readonly kind: 'restored' } & RestoredFrom);

export interface ClusterRecord {
  /** Of all members, sorted. */
  readonly addresses: readonly string[];
  /** The earliest time that the archive has had, even if retention has removed it since. */
  readonly beganMs: number;
  /** Undefined: unknown, because the archive began later than the cluster. */
  readonly origin?: Origin | undefined;
}

type RecordName = Stored<{ readonly number: number }>;

function folderOf(objects: Objects, cluster: string): SortedFolder<{ readonly number: number }> {
  const parse = (name: string): { number: number } | undefined =>
    /^\d{16}\.json$/.test(name) ? { number: Number.parseInt(name, 10) } : undefined;
  return new SortedFolder(objects, `${cluster}/about/`, parse);
}

/** Returns the newest readable record; undefined if there is none, as in an archive of version 0.3.0. */
export async function readRecord(objects: Objects, cluster: string): Promise<ClusterRecord | undefined> {
  return newestOf(objects, await folderOf(objects, cluster).around(() => true));
}

/** Writes what `next` makes of the newest record, if that differs. The previous one stays, for listings that lag. */
export async function updateRecord(
  objects: Objects,
  cluster: string,
  next: (record: ClusterRecord | undefined) => Promise<ClusterRecord>,
): Promise<void> {
  const folder = folderOf(objects, cluster);
  const names = await folder.around(() => true);
  const record = await newestOf(objects, names);
  const [before, after] = [record, await next(record)].map(value => value && JSON.stringify(value));
  if (after === before) return;
  await objects.write(`${folder.path}${sortKey((names.at(-1)?.number ?? 0) + 1)}.json`, encodeUtf8(after!));
  if (names.length > 1) await objects.remove(names.slice(0, -1).map(({ path }) => path));
}

async function newestOf(objects: Objects, names: readonly RecordName[]): Promise<ClusterRecord | undefined> {
  for (const { path } of names.slice(-2).toReversed()) {
    const bytes = await objects.read(path);
    const record = bytes && parseRecord(decodeUtf8(bytes));
    if (record !== undefined) return record;
  }
  return undefined;
}

function parseRecord(text: string): ClusterRecord | undefined {
  try {
    const { addresses, beganMs, origin } = JSON.parse(text) as ClusterRecord;
    if (!addresses.every(address => typeof address === 'string') || !Number.isSafeInteger(beganMs)) return undefined;
    const isRestored =
      origin?.kind === 'restored' && typeof origin.cluster === 'string' && Number.isSafeInteger(origin.entry);
    return { addresses, beganMs, origin: isRestored || origin?.kind === 'bootstrapped' ? origin : undefined };
  } catch {
    return undefined;
  }
}
