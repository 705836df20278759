/** Reads large files with a `FileScan`, in bounded memory. */

import { readExactly, type Readable } from '../host/index.ts';
import type { FileScan } from '../protocol/disk/index.ts';

/** Runs a scan, which asks for the parts of the file that it needs. */
export async function runScan<Result>(file: Readable, scan: FileScan<Result>): Promise<Result> {
  let step = scan.next();
  while (step.done !== true) step = scan.next(await readExactly(file, step.value.offset, step.value.size));
  return step.value;
}
