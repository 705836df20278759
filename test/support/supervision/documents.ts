/**
 * The part of `counter.ts` whose rows and files refer to each other. A document is a row and the file `files/ID/text`,
 * which both have its version. Version 0 deletes it.
 */

import { once } from 'node:events';
import fs from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import type Driver from '../../../src/drivers/sync/index.ts';

const mode = 0o600;

const WRITERS: readonly ((file: string, text: string) => unknown)[] = [
  (file, text) => fs.writeFileSync(file, text, { mode }),
  (file, text) => promisify(fs.writeFile)(file, text, { mode }),
  (file, text) => fs.promises.writeFile(file, text, { mode }),
  (file, text) => once(fs.createWriteStream(file, { mode }).end(text), 'finish'),
  async (file, text) => {
    await using handle = await fs.promises.open(file, 'w', mode);
    await handle.write(text);
  },
  async (file, text) => {
    const temporary = `${path.basename(path.dirname(file))}.tmp`;
    fs.writeFileSync(temporary, text, { mode });
    await fs.promises.rename(temporary, file);
  },
];

export async function saveDocument(db: InstanceType<typeof Driver>, id: number, version: number): Promise<void> {
  const directory = `files/${id}`;
  if (version === 0) {
    db.prepare('DELETE FROM documents WHERE id = ?').run(id);
    return fs.promises.rm(directory, { recursive: true });
  }
  fs.mkdirSync(directory, { recursive: true });
  await WRITERS[(id + version) % WRITERS.length]!(`${directory}/text`, String(version));
  db.prepare('REPLACE INTO documents VALUES (?, ?)').run(id, version);
}
