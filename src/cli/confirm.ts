/** Asks for confirmation on the terminal before making a change. */

import { once } from 'node:events';
import { createInterface } from 'node:readline/promises';
import { DqliteError } from '../base/lib/errors.ts';

/** Returns whether the user answered y or yes. Rejects with DqliteError CONFIGURATION and `hint` if stdin is not a terminal. */
export async function askConfirmation(hint = 'add --yes to confirm'): Promise<boolean> {
  if (!process.stdin.isTTY) {
    throw new DqliteError('CONFIGURATION', 'cannot ask for confirmation without a terminal; nothing was changed', {
      hint,
    });
  }
  using lines = createInterface({ input: process.stdin, output: process.stdout });
  // `question` rejects after Ctrl-C or Ctrl-D, but never settles if the input ends in another way.
  const closed = once(lines, 'close').then(() => '');
  const answer = await Promise.race([lines.question('Continue? [y/N] ').catch(() => ''), closed]);
  return /^y(?:es)?$/i.test(answer.trim());
}
