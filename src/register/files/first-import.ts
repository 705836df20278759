/**
 * Imports the files that exist when a glob is first used. They may be on any machine, so no machine starts the
 * application until all have offered theirs, and all have imported them.
 */

import type { Client } from '../../client/index.ts';
import { machinesIn } from '../first-start.ts';
import { flawOf, list, read, yieldIfDue, type Entry, type Found } from './disk.ts';
import { coverageOf, type FileGlobs } from './globs.ts';
import { batchesOf, createTables, importEntries } from './store.ts';

interface Offer {
  readonly address: string;
  /** JSON: the hash of each file, by name. */
  readonly hashes: string;
  readonly isImported: number;
}

/** Returns the entries whose first import is not over. */
export async function newEntries(client: Client, globs: FileGlobs): Promise<string[]> {
  await createTables(client);
  const started = await client.query<{ entry: string }>('SELECT entry FROM started');
  return globs.entries.filter(entry => !started.some(row => row.entry === entry));
}

/** Takes the import as far as possible. Returns what it is waiting for, or undefined if it is over. */
export async function importStep(
  client: Client,
  globs: FileGlobs,
  { address, join = [address] }: { readonly address: string; readonly join?: readonly string[] | undefined },
): Promise<string | undefined> {
  const [newEntry] = await newEntries(client, globs);
  if (newEntry === undefined) return undefined;
  const key = JSON.stringify(globs.entries);
  const own = await unimported(client, globs);
  const hashes = JSON.stringify(own.map(({ entry }) => [entry.name, entry.hash]));
  await client.exec(
    `INSERT INTO offer VALUES (?, ?, ?, 0)
      ON CONFLICT DO UPDATE SET hashes = excluded.hashes, is_imported = 0 WHERE hashes <> excluded.hashes`,
    [key, address, hashes],
  );
  const offered = (): Promise<Offer[]> =>
    client.query<Offer>('SELECT address, hashes, is_imported AS isImported FROM offer WHERE entries = ?', [key]);
  const offers = await offered();
  const machines = await machinesIn(join);
  const difference = differenceIn(offers);
  if (difference !== undefined) return difference;
  // Counting also works if the join list spells the addresses differently.
  if (offers.length < machines.length) {
    const silent = machines.filter(other => !offers.some(offer => offer.address === other));
    return `${silent.join(', ')} to start with --replicate-files ${globs.entries.join()}. If the directory differs between the machines, name the glob, as in state=/srv/a/*.json`;
  }
  if (offers.some(offer => offer.address === address && offer.isImported === 0)) {
    for (const batch of batchesOf(own))
      await importEntries(
        client,
        batch.flatMap(({ found }) => read(found) ?? []),
        newEntry,
      );
    await client.exec('UPDATE offer SET is_imported = 1 WHERE entries = ? AND address = ?', [key, address]);
  }
  const late = (await offered()).find(offer => offer.isImported === 0);
  if (late !== undefined) return `${late.address} to import its files`;
  await client.batch([
    { sql: 'INSERT OR IGNORE INTO started SELECT value FROM json_each(?)', parameters: [key] },
    'DELETE FROM offer',
  ]);
  return undefined;
}

/** Returns the local files that no earlier glob has covered. This machine's copies of the others may be stale. */
async function unimported(client: Client, globs: FileGlobs): Promise<{ found: Found; entry: Entry }[]> {
  const started = await client.query<{ entry: string }>('SELECT entry FROM started');
  const isCovered = coverageOf(started.map(({ entry }) => entry));
  const files = [];
  for (const found of (await list(globs)).values()) {
    await yieldIfDue();
    if (flawOf(found.stats) !== undefined || isCovered(found.name, found.stats.isDirectory())) continue;
    const entry = read(found)?.entry;
    if (entry !== undefined) files.push({ found, entry });
  }
  return files;
}

function differenceIn(offers: readonly Offer[]): string | undefined {
  const first = new Map<string, { readonly address: string; readonly hash: string | null }>();
  for (const { address, hashes } of offers) {
    for (const [name, hash] of JSON.parse(hashes) as [string, string | null][]) {
      const other = first.get(name) ?? { address, hash };
      first.set(name, other);
      if (other.hash !== hash)
        return `a choice: ${name} differs between ${other.address} and ${address}. Keep the correct file, and move the other one away`;
    }
  }
  return undefined;
}
