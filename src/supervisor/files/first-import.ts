/**
 * Imports the files at paths that the latest instance did not replicate (design rules, "Importing files"). These files may be on
 * any machine, so the application starts only after every machine has offered and imported its files.
 */

import type { Client } from '../../client/index.ts';
import { machinesWithFiles } from '../voting-only.ts';
import type { GlobHistory } from './glob-history.ts';
import { readEntry } from './disk.ts';
import { nameMatcher, type FileGlobs } from './globs.ts';
import { DELETED_HASH, findImportCandidates, ImportManifests } from './import-manifests.ts';
import type { ManifestEntry, ImportCandidate, ManifestOptions, ClusterFileListing } from './import-manifests.ts';
import {
  batchesOf,
  readContents,
  createTables,
  readEntries,
  databaseIdOf,
  importDeletions,
  importEntries,
  unlessNoTables,
} from './store.ts';

interface ManifestRow {
  readonly address: string;
  /** The machine's `ManifestEntry`s, as a JSON array. */
  readonly hashes: string;
  readonly isImported: number;
}

export interface FileImportOptions {
  readonly node: { readonly address: string; readonly join?: readonly string[] | undefined };
  isMember(address: string): boolean;
  readonly connect: (database: string) => Promise<Client>;
}

/** The inputs of an import: this machine's globs, and the database that stores their files. */
export interface ImportContext {
  readonly database: string;
  readonly client: Client;
  readonly globs: FileGlobs;
  readonly record: GlobHistory;
  /** Whether the previous call of `advanceImport` left the import incomplete. True for the first call. */
  readonly wasWaiting: boolean;
}

/** Returns the globs whose files have been imported, each with the `--local` exceptions that applied at that time. */
async function importedGlobs(client: Client): Promise<{ entry: string; exceptions: string[] }[]> {
  const sql = 'SELECT entry, exceptions FROM started';
  const rows = (await unlessNoTables(client.query<{ entry: string; exceptions: string }>(sql))) ?? [];
  return rows.map(({ entry, exceptions }) => ({ entry, exceptions: JSON.parse(exceptions) as string[] }));
}

/** Whether these globs need no import. Adding a glob or removing an exception makes a new import necessary. */
export async function isImported(client: Client, { entries, exceptions }: FileGlobs): Promise<boolean> {
  const started = (await importedGlobs(client)).filter(row => row.exceptions.every(item => exceptions.includes(item)));
  return entries.every(entry => started.some(row => row.entry === entry));
}

/** Marks only `globs` as imported, because files outside them can now change without replication. Call before each start. */
export async function unmarkOtherGlobs(client: Client, globs: FileGlobs | undefined): Promise<void> {
  const { entries = [], exceptions = [] } = globs ?? {};
  const sql = 'INSERT INTO started SELECT value, ? FROM json_each(?)';
  const parameters = [JSON.stringify(exceptions), JSON.stringify(entries)];
  await unlessNoTables(client.batch(['DELETE FROM started', 'DELETE FROM offer', { sql, parameters }]));
}

/** Advances the import as far as possible. Returns a description of what it is waiting for, or undefined if it is complete. */
export async function advanceImport(subject: ImportContext, options: FileImportOptions): Promise<string | undefined> {
  const { database, client, globs, record } = subject;
  const isOver = await isImported(client, globs);
  if (isOver && !subject.wasWaiting) return undefined;
  await createTables(client);
  const id = (await databaseIdOf(client))!;
  const waitsFor = isOver ? undefined : await importWithFormerDatabases(subject, options);
  if (waitsFor === undefined) record.adopt(database, id, globs);
  return waitsFor;
}

async function importWithFormerDatabases(
  subject: ImportContext,
  options: FileImportOptions,
): Promise<string | undefined> {
  const { database, client, record } = subject;
  const clients = new Map([[database, client]]);
  try {
    for (const { database: former } of record.all)
      if (!clients.has(former)) clients.set(former, await options.connect(former));
    return await submitAndImport(subject, clients, options);
  } finally {
    for (const item of clients.values()) if (item !== client) await item.close({ timeoutMs: 0 });
  }
}

/** `clients` maps each database name, current or former, to a client. */
async function submitAndImport(
  subject: ImportContext,
  clients: ReadonlyMap<string, Client>,
  options: FileImportOptions,
): Promise<string | undefined> {
  const { database, client, globs, record } = subject;
  const { address, join = [address] } = options.node;
  const [entries, exceptions] = [JSON.stringify(globs.entries), JSON.stringify(globs.exceptions)];
  const key = entries + exceptions;
  // Never recompute a manifest that was already imported, because other machines rely on it. Check the local record too: it
  // is updated first, and this machine may have crashed before it set `is_imported`.
  const id = (await databaseIdOf(client))!;
  const done = 'SELECT 1 FROM offer WHERE address = ? AND globs = ? AND (is_imported OR ?)';
  const isDone = (await client.query(done, [address, key, Number(record.isCurrent(database, id, globs))])).length > 0;
  const ownItems = isDone ? [] : await submitManifest(subject, clients, address, key);
  const sql = 'SELECT address, hashes, is_imported AS isImported FROM offer WHERE globs = ? ORDER BY address';
  const rows = (await client.query<ManifestRow>(sql, [key])).filter(row => options.isMember(row.address));
  const offers = new ImportManifests();
  for (const row of rows) offers.add(row.address, JSON.parse(row.hashes) as ManifestEntry[]);
  const machines = await machinesWithFiles(options.connect, join);
  const { conflict: choice } = offers;
  if (choice !== undefined) return choice;
  // Compare counts rather than addresses, because the join list may spell the addresses differently.
  if (rows.length < machines.length) {
    const missing = machines.filter(other => !rows.some(row => row.address === other));
    return `${missing.join(', ')} to start with --replicate-files ${globs.entries.join()} and the same --local. If the directory differs between the machines, name the glob, as in state=/srv/a/*.json`;
  }
  if (rows.some(row => row.address === address && row.isImported === 0)) {
    const accepted = ownItems.filter(({ claim }) => offers.accepts(claim));
    await importCandidates(client, accepted, offers.modes, clients, address);
    // Unmark the former database's globs, so that switching back to the former application name needs an import too.
    for (const [former, other] of clients)
      if (other !== client && ownItems.some(({ source }) => source === former))
        await unmarkOtherGlobs(other, undefined);
    // Update the record now: this machine may stop before the import ends, and its files would then become outdated.
    record.adopt(database, id, globs);
    await client.exec('UPDATE offer SET is_imported = 1 WHERE address = ?', [address]);
  }
  const pending = rows.find(row => row.isImported === 0 && row.address !== address);
  if (pending !== undefined) return `${pending.address} to import its files`;
  await client.batch([
    { sql: 'INSERT OR IGNORE INTO started SELECT value, ? FROM json_each(?)', parameters: [exceptions, entries] },
    'DELETE FROM offer',
  ]);
  return undefined;
}

async function submitManifest(
  subject: ImportContext,
  clients: ReadonlyMap<string, Client>,
  address: string,
  key: string,
): Promise<ImportCandidate[]> {
  const stored = new Map<string, ClusterFileListing>();
  for (const [database, client] of clients)
    stored.set(database, {
      id: await databaseIdOf(client),
      entries: (await unlessNoTables(readEntries(client))) ?? new Map(),
    });
  const items = await findImportCandidates({
    ...subject,
    stored,
    wasReplicated: await wasReplicatedPredicate(subject),
  });
  await subject.client.exec(
    `INSERT INTO offer VALUES (?, ?, ?, 0) ON CONFLICT DO UPDATE SET globs = excluded.globs, hashes = excluded.hashes, is_imported = 0
      WHERE globs <> excluded.globs OR hashes <> excluded.hashes`,
    [address, key, JSON.stringify(items.map(({ claim }) => claim))],
  );
  return items;
}

async function wasReplicatedPredicate({ client, globs }: ImportContext): Promise<ManifestOptions['wasReplicated']> {
  const earlier = (await importedGlobs(client)).map(({ entry, exceptions }) => ({
    entry,
    matches: nameMatcher([entry]),
    excepts: nameMatcher(exceptions),
  }));
  const { entries } = globs;
  // Match a current glob by path, not by name, because the name can match even if the file is behind a symbolic link.
  return (file, name, isDirectory) =>
    earlier.some(
      ({ entry, matches, excepts }) =>
        (entries.includes(entry) ? globs.entriesOf(file, isDirectory).includes(entry) : matches(name, isDirectory)) &&
        !excepts(name, isDirectory),
    );
}

async function importCandidates(
  client: Client,
  items: readonly ImportCandidate[],
  modes: ReadonlyMap<string, number>,
  clients: ReadonlyMap<string, Client>,
  address: string,
): Promise<void> {
  const deleted = items.flatMap(({ claim: [name, hash] }) => (hash === DELETED_HASH ? name : []));
  if (deleted.length > 0) await importDeletions(client, deleted, address);
  const present = items.flatMap(({ entry, ...item }) => (entry === undefined ? [] : { ...item, entry }));
  for (const batch of batchesOf(present)) {
    const files: Parameters<typeof importEntries>[1][number][] = batch.flatMap(({ source }) =>
      typeof source === 'object' ? (readEntry(source) ?? []) : [],
    );
    for (const [database, from] of clients) {
      const entries = batch.flatMap(({ entry, source }) => (source === database ? entry : []));
      const hashes = entries.flatMap(({ hash }) => hash ?? []);
      const contents = from === client || hashes.length === 0 ? undefined : await readContents(from, hashes);
      files.push(...entries.map(entry => ({ entry, content: contents?.get(entry.hash!) })));
    }
    const agreed = files.map(({ entry, content }) => ({
      entry: { ...entry, mode: modes.get(entry.name) ?? entry.mode },
      content,
    }));
    // Files with a status other than `new` or `copy` are newer than the stored row, so their mode replaces the row's.
    const exact = batch.flatMap(({ claim: [name, , kind] }) => (kind === 'new' || kind === 'copy' ? [] : name));
    await importEntries(client, agreed, exact, address);
  }
}
