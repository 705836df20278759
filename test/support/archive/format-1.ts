/** Base snapshots of format 1, which nodes read but do not write (docs/internals/archive-format.md, "Base snapshots"). */

import { pack } from '../../../src/base/host/index.ts';
import { formatPartName } from '../../../src/recovery/archive/format/names.ts';

const PART_BYTES = 16 * 1024 * 1024;

/** Splits an FSM snapshot into packed parts, by object name. */
export function format1Parts(content: Uint8Array): Map<string, Uint8Array> {
  const parts = new Map<string, Uint8Array>();
  const count = Math.ceil(content.length / PART_BYTES);
  for (let number = 1; number <= count; number++) {
    const bytes = content.subarray((number - 1) * PART_BYTES, number * PART_BYTES);
    parts.set(formatPartName(number, number === count ? 'last' : 'part'), pack(bytes, 1));
  }
  return parts;
}
