/** A replicated directory and its stored files, for tests that run in one process. */

import fs from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import type { Client } from '../../src/client/index.ts';
import { GlobHistory } from '../../src/supervisor/files/glob-history.ts';
import { FileGlobs, parseGlobs } from '../../src/supervisor/files/globs.ts';
import type { FileChange } from '../../src/supervisor/files/uploader.ts';
import { ReplicatedFiles } from '../../src/supervisor/patterns.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const NO_DATABASES = new ReplicatedFiles([]);

/** The replicated directory of one machine. */
export class Disk {
  readonly root: string;
  readonly nodeDirectory: string;

  constructor(t: TestContext, files: Record<string, string>) {
    this.root = fs.realpathSync(temporaryDirectory(t));
    this.nodeDirectory = temporaryDirectory(t);
    for (const [name, content] of Object.entries(files)) {
      fs.mkdirSync(path.dirname(this.at(name)), { recursive: true });
      fs.writeFileSync(this.at(name), content);
      fs.chmodSync(this.at(name), 0o644);
    }
  }

  at(name: string): string {
    return path.join(this.root, name);
  }

  globs(label: string): FileGlobs {
    return new FileGlobs(parseGlobs([`${label}=${this.root}/**`], [], []), NO_DATABASES);
  }

  get record(): GlobHistory {
    return new GlobHistory(this.nodeDirectory, NO_DATABASES);
  }

  rename(from: string, to: string): FileChange {
    fs.renameSync(this.at(from), this.at(to));
    return { kind: 'tree', paths: [this.at(from), this.at(to)] };
  }
}

/** Returns a column of the files of one glob, by their path below its root. */
export async function stored(
  client: Client,
  label = 'x',
  column = 'CAST(data AS TEXT)',
): Promise<Record<string, unknown>> {
  const sql = `SELECT name, ${column} AS value FROM file JOIN content USING (hash) WHERE name LIKE ?`;
  const rows = await client.query<{ name: string; value: unknown }>(sql, [`${label}=/%`]);
  return Object.fromEntries(rows.map(({ name, value }) => [name.slice(`${label}=/`.length), value]));
}
