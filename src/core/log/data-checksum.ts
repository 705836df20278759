/** The checksum of a batch's data. A large batch takes so long that other work must run in between. */

import { crc32 } from '../disk-format/index.ts';
import type { Clock } from '../../base/host/types.ts';

/** Bytes that are checksummed before other work may run. */
export const SLICE_SIZE: number = 4 * 1024 * 1024;

export async function dataChecksum(data: readonly Uint8Array[], clock: Clock): Promise<number> {
  let crc = 0;
  let sinceYield = 0;
  for (const piece of data) {
    for (let start = 0; start < piece.length; start += SLICE_SIZE) {
      const slice = piece.subarray(start, start + SLICE_SIZE);
      if (sinceYield + slice.length > SLICE_SIZE && sinceYield > 0) {
        await new Promise<void>(resolve => clock.defer(resolve));
        sinceYield = 0;
      }
      crc = crc32(slice, crc);
      sinceYield += slice.length;
    }
  }
  return crc;
}
