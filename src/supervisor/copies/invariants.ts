/**
 * The invariants that protect an application's local files (design rules, "Destructive steps"). They read the very files that are
 * about to be deleted or overwritten. Each assertion throws `AssertionError`.
 */

import fs from 'node:fs';
import path from 'node:path';
import { assertInvariant } from '../../base/lib/assert.ts';
import type { CopyRecord } from './copy-record.ts';
import { hashOf } from '../files/disk.ts';
import { headerOf } from '../../drivers/sync/file-header.ts';

/** Returns a file's `CopyIdentity.header`, or undefined if the file is missing, empty or unreadable. */
export function headerHashOf(file: string): string | undefined {
  try {
    return fs.statSync(file).size === 0 ? undefined : hashOf(headerOf(file));
  } catch {
    return undefined;
  }
}

/** The publisher recognizes its copy by size and time. This checks the header, which each commit of SQLite changes. */
export function assertUnwrittenCopy(record: CopyRecord): void {
  const actual = headerHashOf(record.file);
  if (actual === undefined) return;
  const isCopy = record.read()?.copies.some(({ header }) => header === undefined || header === actual) === true;
  assertInvariant(isCopy, `only an unchanged copy of a database is deleted or replaced: ${record.file}`);
}

/** The content at `file` must be at `aside` too or, without `aside`, must have been committed. */
export function assertPreserved(file: string, committedHashes: ReadonlySet<string>, aside?: string): void {
  const isPreserved = aside === undefined ? committedHashes.has(hashOf(fs.readFileSync(file))) : isCopied(file, aside);
  assertInvariant(isPreserved, `a checkout destroys only files that were committed or copied aside: ${file}`);
}

/** Compares names and sizes, because a file that is moved aside may be too large to read. */
function isCopied(file: string, copy: string): boolean {
  const stats = fs.lstatSync(file);
  if (stats.isDirectory())
    return fs.readdirSync(file).every(name => isCopied(path.join(file, name), path.join(copy, name)));
  return !stats.isFile() || fs.lstatSync(copy, { throwIfNoEntry: false })?.size === stats.size;
}
