/** Writes to standard output with backpressure. */

/** Resolves once the line is written, or with false if the pipe is closed, as after `| head`. */
export function writeLine(line: string): Promise<boolean> {
  return new Promise(resolve => process.stdout.write(`${line}\n`, error => resolve(!error)));
}
