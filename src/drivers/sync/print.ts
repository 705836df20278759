/** Prints the driver's notices, which can contain the names of databases and files. */

import { escapeControls } from '../../base/lib/terminal-text.ts';

export function printNotice(text: string): void {
  console.error(escapeControls(text));
}
