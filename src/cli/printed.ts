/** Output of any length. */

/** Waits for a slow reader. Resolves with false once the reader is gone, as after `| head`. */
export function writeLine(line: string): Promise<boolean> {
  return new Promise(resolve => process.stdout.write(`${line}\n`, error => resolve(!error)));
}
