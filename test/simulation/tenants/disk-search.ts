/** Finds the markers of tenants on a simulated disk. */

import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { decodedContent } from '../../support/file-search.ts';
import type { Member } from '../cluster-world.ts';
import { DIRECTORY } from '../node-world.ts';

export const markerOf = (number: number): string => `<marker ${number}>`;

/** Returns the markers in each file, as it is and as a power failure could leave it. */
export function markersOn({ host }: Member, random: SeededRandom): { file: string; marker: string }[] {
  const { disk } = host.files;
  return [disk, disk.afterPowerFailure(random)].flatMap(each => {
    const directory = each.directory(DIRECTORY)!;
    return directory.names.flatMap(file => {
      const content = directory.get(file)!;
      const bytes = Buffer.alloc(content.size);
      content.read(bytes, 0);
      const markers = new Set(
        decodedContent(bytes)
          .toString('latin1')
          .match(/<marker \d+>/g),
      );
      return Array.from(markers, marker => ({ file, marker }));
    });
  });
}
