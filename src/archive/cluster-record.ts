/**
 * The cluster record in an archive: the members, when archiving began, and where the data came from. It is not
 * encrypted, so a node without the secret can still identify the cluster that an archive belongs to.
 */

import type { Objects } from '../host/types.ts';
import { decodeUtf8, encodeUtf8 } from '../lib/bytes.ts';
import type { RestoredFrom } from './archived-node.ts';
import { sortKey } from './format/names.ts';
import { SortedFolder, type Stored } from './read/sorted-folder.ts';

export type Origin = { readonly kind: 'bootstrapped' } | ({ readonly kind: 'restored' } & RestoredFrom);

export interface ClusterRecord {
  /** The addresses of all members, sorted. */
  readonly addresses: readonly string[];
  /** When archiving began. Retention does not change this time. */
  readonly beganMs: number;
  /** Undefined if the origin is unknown because archiving was enabled after the cluster was created. */
  readonly origin?: Origin | undefined;
}

type RecordName = Stored<{ readonly number: number }>;

function folderOf(objects: Objects, cluster: string): SortedFolder<{ readonly number: number }> {
  const parse = (name: string): { number: number } | undefined =>
    /^\d{16}\.json$/.test(name) ? { number: Number.parseInt(name, 10) } : undefined;
  return new SortedFolder(objects, `${cluster}/about/`, parse);
}

/** Returns the newest readable record, or undefined if there is none, as in archives written by version 0.3.0. */
export async function readRecord(objects: Objects, cluster: string): Promise<ClusterRecord | undefined> {
  return newestOf(objects, await folderOf(objects, cluster).around(() => true));
}

/** Updates the record with `next` and writes it if it changed. Keeps the previous record in case listings lag. */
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
