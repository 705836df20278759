/** Lists a migration directory and reads its files. */

import { readdir, readFile, stat } from 'node:fs/promises';
import path from 'node:path';
import { convertCrLineEnds, decodeTextFile } from '../../base/host/text-file.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { hexDigest, type ToolFormat, type Migration, type MigrationRejection } from './migration.ts';
import { extractUpSection } from './sections.ts';

export interface DirEntry {
  readonly name: string;
  /** The path relative to the migration directory, with forward slashes. */
  readonly file: string;
  /** The names of its entries, if it is a directory. */
  readonly children: readonly string[] | undefined;
}

/** Excludes dot files and `lost+found`, which exists on mounted volumes and is readable only by root. */
const isVisible = (name: string): boolean => !name.startsWith('.') && name !== 'lost+found';

/** Lists a directory without its hidden entries. Follows symbolic links. Rejects with DqliteError CONFIGURATION. */
export async function listEntries(root: string, subdirectory = ''): Promise<DirEntry[]> {
  const directory = path.resolve(root, subdirectory);
  const names = await readdir(directory).catch((cause: unknown) => {
    throw new DqliteError('CONFIGURATION', `cannot read the migrations directory: ${directory}`, { cause });
  });
  const entries: DirEntry[] = [];
  for (const name of names.filter(isVisible).sort()) {
    const target = path.join(directory, name);
    let children: string[] | undefined;
    try {
      if ((await stat(target)).isDirectory()) children = (await readdir(target)).filter(isVisible);
    } catch (cause) {
      // Ignore a broken link only if its name rules out a migration: no leading number, and a non-SQL extension.
      if (!/^\D.*\.(?!sql$)\w+$/i.test(name)) throw unreadableError(target, cause);
    }
    entries.push({ name, file: path.posix.join(subdirectory, name), children });
  }
  return entries;
}

function unreadableError(file: string, cause: unknown): DqliteError {
  const hint = 'check the file permissions. If the path is a symbolic link, check that the target exists';
  return new DqliteError('CONFIGURATION', `${file} cannot be read: ${messageOf(cause)}`, { cause, hint });
}

export async function readText(root: string, file: string): Promise<{ bytes: Uint8Array; text: string }> {
  const target = path.join(root, file);
  const bytes = await readFile(target).catch((cause: unknown) => {
    throw unreadableError(target, cause);
  });
  let text = '';
  for await (const piece of decodeTextFile([bytes], { name: target, hint: 'save it as UTF-8' })) text += piece;
  return { bytes, text };
}

/** Reads one migration. `format` is the caller's guess from the file name, which markers in a plain file can refine. */
export async function readMigration(root: string, file: string, name: string, format: ToolFormat): Promise<Migration> {
  const { bytes, text } = await readText(root, file);
  const checksum = hexDigest('sha256', text.replaceAll('\r\n', '\n').trimEnd());
  const lines = convertCrLineEnds(text);
  const sections = extractUpSection(lines);
  const read = { name, file, text, bytes, checksum };
  if (format === 'plain') return { ...read, ...sections, format: sections.format ?? format };
  // This format's tool runs the whole file, so do not treat a comment such as "-- Down" as a section marker.
  if (sections.format === undefined || sections.format === 'sqlite') return { ...read, format, sql: lines };
  return { ...read, ...sections, format };
}

/** Returns a migration that only another tool can run. */
export function nonSqlMigration(
  { name, file }: DirEntry,
  format: ToolFormat,
  rejection: MigrationRejection,
): Migration {
  return { name, file, format, text: '', bytes: new Uint8Array(), sql: '', checksum: '', rejection, isExternal: true };
}
