/**
 * Detects writes to the original files that an import has renamed. The import cannot see a process in another container, and
 * that process keeps writing through its open descriptors (design rules, "Proof of replication").
 */

import fs from 'node:fs';
import path from 'node:path';
import { hashedPath, readRecord, statSignature, syncDirectory } from './copy-record.ts';
import { fingerprintOf } from './fingerprint.ts';
import { formatList } from '../replication-check.ts';

interface Original {
  readonly file: string;
  /** The content that the cluster has imported. */
  readonly fingerprint: string;
  /** The result of `signatureWithWal` just before the fingerprint was computed. */
  readonly signature: string;
}

export const signatureWithWal = (file: string): string => [file, `${file}-wal`].map(statSignature).join();

export const changedOriginalsMessage = (files: readonly string[]): string =>
  `${formatList(files)} changed after the import, and the cluster does not have those writes. Do not delete it. ` +
  'Stop the process that has it open, which may be in another container. ' +
  'Then copy the missing changes to the cluster, and move the file and its -wal file elsewhere';

export class ImportedOriginals {
  readonly #directory: string;
  /** The latest comparison of each file, because a comparison reads the whole file. */
  readonly #comparisons = new Map<string, { readonly signature: string; readonly isChanged: boolean }>();

  constructor(nodeDirectory: string) {
    this.#directory = path.resolve(nodeDirectory, 'published', 'imported');
  }

  /** Must be called before the rename, so that a crash leaves no original unwatched. */
  add(original: Original): void {
    if (fs.mkdirSync(this.#directory, { recursive: true }) !== undefined) syncDirectory(path.dirname(this.#directory));
    fs.writeFileSync(hashedPath(this.#directory, original.file), JSON.stringify(original), { flush: true });
    syncDirectory(this.#directory);
  }

  /** Returns the originals that still exist, and differ from what was imported. */
  async findChanged(): Promise<string[]> {
    const changed: string[] = [];
    for (const name of fs.existsSync(this.#directory) ? fs.readdirSync(this.#directory) : []) {
      const original = readRecord<Original>(path.join(this.#directory, name));
      if (original !== undefined && (await this.#isChanged(original))) changed.push(original.file);
    }
    return changed;
  }

  async #isChanged(original: Original): Promise<boolean> {
    const { file } = original;
    if (!fs.existsSync(file)) return false;
    const signature = signatureWithWal(file);
    if (signature === original.signature) return false;
    const latest = this.#comparisons.get(file);
    if (latest?.signature === signature) return latest.isChanged;
    // A checkpoint or a `touch` keeps the content. A file that cannot be read counts as changed.
    const isChanged = (await fingerprintOf(file).catch(() => undefined)) !== original.fingerprint;
    this.#comparisons.set(file, { signature, isChanged });
    return isChanged;
  }
}
