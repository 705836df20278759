/** Prints lines that contain names. Clients choose the names, so control characters and line breaks are escaped. */

import { onOneLine } from './shell/width.ts';

export function printLine(line: string): void {
  console.log(onOneLine(line));
}

/** Like `printLine`, but prints to stderr. */
export function printNotice(line: string): void {
  console.error(onOneLine(line));
}
