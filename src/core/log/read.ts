/** Reads large files with a `FileScan`, in bounded memory. */

import { readExactly, type ReadableFile } from '../../base/host/index.ts';
import type { FileScan } from '../disk-format/index.ts';

/** Runs a scan, which asks for the parts of the file that it needs. */
export async function runScan<Result>(file: ReadableFile, scan: FileScan<Result>): Promise<Result> {
  let step = scan.next();
  while (step.done !== true) step = scan.next(await readExactly(file, step.value.offset, step.value.size));
  return step.value;
}
