/** Permanently damages the page file of a simulated node, and checks its newest snapshot. */

import type { SeededRandom } from '../../src/base/lib/random.ts';
import { PAGE_FILE } from '../../src/core/log/index.ts';
import { dataFileOf, classifySnapshotFiles } from '../../src/core/log/snapshot-inventory.ts';
import { checksumOf, PAGE_SIZE } from '../../src/core/pages/index.ts';
import { decodeRootFile, isRootFile } from '../../src/core/disk-format/index.ts';
import type { SimulatedFiles } from '../../src/base/simulation/index.ts';
import { DIRECTORY } from './node-world.ts';

function read({ disk }: SimulatedFiles, name: string, offset = 0, size?: number): Uint8Array {
  const file = disk.directory(DIRECTORY)!.get(name)!;
  const bytes = new Uint8Array(size ?? file.size);
  file.read(bytes, offset);
  return bytes;
}

/** Returns the slots that the newest snapshot refers to, or undefined if one of them is damaged. */
export function intactSlots(files: SimulatedFiles): { tables: number[]; pages: number[] } | undefined {
  const newest = classifySnapshotFiles(DIRECTORY, [...files.disk.directory(DIRECTORY)!.names]).complete.at(-1);
  const data = newest && read(files, dataFileOf(newest));
  const found = { tables: [] as number[], pages: [] as number[] };
  const visit = (locations: Int32Array, kind: keyof typeof found): boolean =>
    locations.every((slot, i) => {
      if (i % 2 === 1 || slot === 0) return true;
      found[kind].push(slot);
      const content = read(files, PAGE_FILE, slot * PAGE_SIZE, PAGE_SIZE);
      if (checksumOf(content) !== locations[i + 1]) return false;
      return kind === 'pages' || visit(new Int32Array(content.buffer), 'pages');
    });
  const databases = data !== undefined && isRootFile(data) ? decodeRootFile(data) : [];
  return databases.every(({ stored }) => visit(stored.root, 'tables')) ? found : undefined;
}

/** Clients soon overwrite most pages, so a single flipped bit would rarely need a repair. */
const FLIPS = 8;

/** Flips bits in pages or tables of the newest snapshot. Returns false if that is not a root file. */
export function rot(files: SimulatedFiles, random: SeededRandom): boolean {
  const slots = intactSlots(files)?.[random.pick(['pages', 'pages', 'tables'] as const)] ?? [];
  if (slots.length === 0) return false;
  const file = files.disk.directory(DIRECTORY)!.get(PAGE_FILE)!;
  for (let flips = 0; flips < FLIPS; flips++) {
    const offset = random.pick(slots) * PAGE_SIZE + random.below(PAGE_SIZE);
    file.markSynced(file.write([Uint8Array.of(read(files, PAGE_FILE, offset, 1)[0]! ^ 1)], offset));
  }
  return true;
}
