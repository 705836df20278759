/** Prints the output of commands with control characters escaped. The linter forbids `console` in the commands themselves. */

import { escapeControls, onOneLine } from '../base/lib/terminal-text.ts';

/** Prints one line. Line breaks are escaped too, so that a name cannot forge another line. */
export function printLine(line: string): void {
  console.log(onOneLine(line));
}

/** Like `printLine`, but prints to stderr. */
export function printNotice(line: string): void {
  console.error(onOneLine(line));
}

/** Prints text that may have several lines. */
export function printText(text: string): void {
  console.log(escapeControls(text));
}

/** Like `printText`, but prints to stderr. */
export function printErrorText(text: string): void {
  console.error(escapeControls(text));
}

/** Prints machine-readable output. A pipe or a file receives it unchanged. */
export function printData(text: string): void {
  console.log(process.stdout.isTTY ? escapeControls(text) : text);
}
