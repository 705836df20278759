/** Creates, overwrites and deletes the documents of a supervised application, and checks what is left of them. */

import { readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../src/client/index.ts';
import type { SupervisedMachine } from '../support/supervision/machine.ts';

/** The versions that a document goes through. 0 means that it does not exist. */
const VERSIONS = [0, 1, 2, 0];

/** Positions in VERSIONS. */
interface Progress {
  attempted: number;
  acknowledged: number;
}

export class Documents {
  acknowledged = 0;
  readonly #all: Progress[] = [];

  /** Takes a new document through some of its versions, and stops at the first unknown outcome. */
  async write(machine: SupervisedMachine): Promise<void> {
    const progress = { attempted: 0, acknowledged: 0 };
    const id = this.#all.push(progress) - 1;
    while (progress.attempted <= id % 3) {
      const route = `/documents/${id}/${VERSIONS[++progress.attempted]}`;
      if ((await machine.ask(route, 5000).catch(() => undefined))?.isSaved !== true) return;
      progress.acknowledged++;
      this.acknowledged++;
    }
  }

  /** Returns what the active machine has lost. */
  async losses(db: Client, { directory }: SupervisedMachine): Promise<string[]> {
    const acknowledged = this.#all.map(progress => progress.acknowledged);
    const rows = await db.query<{ id: number; version: number }>('SELECT id, version FROM documents');
    const versions = new Map(rows.map(({ id, version }) => [id, version]));
    const losses = [];
    for (const [id, least] of acknowledged.entries()) {
      const file = path.join(directory, `files/${id}/text`);
      const row = versions.get(id) ?? 0;
      let found = contentOf(file);
      // The application may be writing it.
      for (let tries = 0; found === '' && tries < 200; tries++) found = await sleep(50).then(() => contentOf(file));
      const { attempted } = this.#all[id]!;
      const isKept = VERSIONS.slice(least, attempted + 1).includes(row);
      // The file is written before its row, and deleted after it.
      const allowed = VERSIONS.slice(Math.max(least, row), attempted + 1).map(String);
      if (!isKept || !allowed.includes(found))
        losses.push(`${id}: row ${row}, file "${found}", expected ${allowed.join(' or ')}`);
    }
    return losses;
  }
}

function contentOf(file: string): string {
  try {
    return (statSync(file).mode & 0o777) === 0o600 ? readFileSync(file, 'utf8') : 'wrong mode';
  } catch {
    return '0';
  }
}
