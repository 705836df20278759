/** The files that the tests of `--replicate-files` replicate, on disk and in the cluster. */

import { createHash } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import type { Client } from '../../src/client/index.ts';

export const GLOBS: readonly string[] = ['--replicate-files', 'data/**,conf/*.json', '--local', 'data/cache/**'];

export interface TreeEntry {
  readonly name: string;
  readonly mode: number;
  /** Undefined for a directory. */
  readonly hash?: string;
  readonly modifiedMs?: number;
}

const hashOf = (content: Uint8Array): string => createHash('sha256').update(content).digest('hex');
const sorted = (entries: TreeEntry[]): TreeEntry[] => entries.toSorted((a, b) => (a.name < b.name ? -1 : 1));

const matchesGlobs = ({ name, hash }: TreeEntry): boolean =>
  /^data(?!\/cache(?:\/|$))|^conf$/.test(name) || (hash !== undefined && /^conf\/[^/]*\.json$/.test(name));

/** Returns what GLOBS match in a directory, or everything except the node's directory. */
export function localFiles(directory: string, isAll = false): TreeEntry[] {
  const below = (name: string): TreeEntry[] => {
    const file = path.join(directory, name);
    const stats = fs.lstatSync(file, { throwIfNoEntry: false });
    if (stats === undefined || stats.isSymbolicLink() || name === 'dqlite-data') return [];
    const entry = { name, mode: stats.mode & 0o777 };
    if (stats.isFile())
      return [{ ...entry, hash: hashOf(fs.readFileSync(file)), modifiedMs: Math.round(stats.mtimeMs) }];
    return [entry, ...fs.readdirSync(file).flatMap(child => below(path.join(name, child)))];
  };
  return sorted(below('.').filter(entry => isAll || matchesGlobs(entry)));
}

export async function storedFiles(client: Client): Promise<TreeEntry[]> {
  const rows = await client.query<{ name: string; mode: number; modifiedMs: number; data: Uint8Array | null }>(
    'SELECT name, mode, modified_ms AS modifiedMs, data FROM file LEFT JOIN content USING (hash)',
  );
  return sorted(
    rows.map(({ data, modifiedMs, ...entry }) =>
      data === null ? entry : { ...entry, modifiedMs, hash: hashOf(data) },
    ),
  );
}
