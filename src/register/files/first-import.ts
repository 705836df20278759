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

export interface ImportOptions {
  readonly node: { readonly address: string; readonly join?: readonly string[] | undefined };
  isMember(address: string): boolean;
}

/** Returns the globs whose files have been imported, each with the exceptions that it had then. */
async function startedEntries(client: Client): Promise<{ entry: string; exceptions: string[] }[]> {
  await createTables(client);
  const rows = await client.query<{ entry: string; exceptions: string }>('SELECT entry, exceptions FROM started');
  return rows.map(({ entry, exceptions }) => ({ entry, exceptions: JSON.parse(exceptions) as string[] }));
}

/** A new glob needs an import, and so does the removal of an exception. */
export async function isImported(client: Client, { entries, exceptions }: FileGlobs): Promise<boolean> {
  const started = (await startedEntries(client)).filter(row => row.exceptions.every(one => exceptions.includes(one)));
  return entries.every(entry => started.some(row => row.entry === entry));
}

/** Must be called before each start. Files outside the current globs can change from now on, and need a new import. */
export async function retireOtherGlobs(client: Client, { entries, exceptions }: FileGlobs): Promise<void> {
  const sql = 'INSERT INTO started SELECT value, ? FROM json_each(?)';
  await client.batch([
    'DELETE FROM started',
    { sql, parameters: [JSON.stringify(exceptions), JSON.stringify(entries)] },
  ]);
}

/** Takes the import as far as possible. Returns what it is waiting for, or undefined if it is over. */
export async function importStep(
  client: Client,
  globs: FileGlobs,
  options: ImportOptions,
): Promise<string | undefined> {
  if (await isImported(client, globs)) return undefined;
  const { address, join = [address] } = options.node;
  const [entries, exceptions] = [JSON.stringify(globs.entries), JSON.stringify(globs.exceptions)];
  const key = entries + exceptions;
  const own = await unimported(client, globs);
  const hashes = JSON.stringify(own.map(({ entry }) => [entry.name, entry.hash]));
  await client.exec(
    `INSERT INTO offer VALUES (?, ?, ?, 0) ON CONFLICT DO UPDATE SET globs = excluded.globs, hashes = excluded.hashes, is_imported = 0
      WHERE globs <> excluded.globs OR hashes <> excluded.hashes`,
    [address, key, hashes],
  );
  const sql = 'SELECT address, hashes, is_imported AS isImported FROM offer WHERE globs = ? ORDER BY address';
  const offers = (await client.query<Offer>(sql, [key])).filter(offer => options.isMember(offer.address));
  const machines = await machinesIn(join);
  const difference = differenceIn(offers);
  if (difference !== undefined) return difference;
  // Counting also works if the join list spells the addresses differently.
  if (offers.length < machines.length) {
    const silent = machines.filter(other => !offers.some(offer => offer.address === other));
    return `${silent.join(', ')} to start with --replicate-files ${globs.entries.join()} and the same --local. If the directory differs between the machines, name the glob, as in state=/srv/a/*.json`;
  }
  if (offers.some(offer => offer.address === address && offer.isImported === 0)) {
    for (const batch of batchesOf(own)) {
      const files = batch.flatMap(({ found }) => read(found) ?? []);
      await importEntries(client, files, address);
    }
    await client.exec('UPDATE offer SET is_imported = 1 WHERE address = ?', [address]);
  }
  const late = offers.find(offer => offer.isImported === 0 && offer.address !== address);
  if (late !== undefined) return `${late.address} to import its files`;
  await client.batch([
    { sql: 'INSERT OR IGNORE INTO started SELECT value, ? FROM json_each(?)', parameters: [exceptions, entries] },
    'DELETE FROM offer',
  ]);
  return undefined;
}

/** Returns the local files that no earlier glob has covered. This machine's copies of the others may be stale. */
async function unimported(client: Client, globs: FileGlobs): Promise<{ found: Found; entry: Entry }[]> {
  const earlier = (await startedEntries(client)).map(({ entry, exceptions }) => ({
    entry,
    matches: coverageOf([entry]),
    excepts: coverageOf(exceptions),
  }));
  const { entries } = globs;
  const files = [];
  for (const found of (await list(globs)).values()) {
    await yieldIfDue();
    const { file, name, stats } = found;
    const isDirectory = stats.isDirectory();
    // A glob matches the names of the files behind a symbolic link, but does not cover them.
    const isCovered = earlier.some(
      ({ entry, matches, excepts }) =>
        (entries.includes(entry) ? globs.entriesOf(file, isDirectory).includes(entry) : matches(name, isDirectory)) &&
        !excepts(name, isDirectory),
    );
    const entry = isCovered || flawOf(stats) !== undefined ? undefined : read(found)?.entry;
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
