/** Parses guides into fenced blocks with their languages, and command lines into words. */

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../paths.ts';

export interface Block {
  /** The document and the first line of its content, such as `README.md:12`. */
  readonly where: string;
  /**
   * `ts` is compiled and run, `sh` is run, and `text` is the output of the preceding `sh`. `console` is for commands that
   * cannot run in a test or never exit: only their words are checked.
   */
  readonly language: string;
  readonly text: string;
}

/** Returns the blocks of a document, which is named relative to the root of this project, or of an earlier version. */
export function blocksOf(document: string, root: string = ROOT): Block[] {
  const markdown = readFileSync(path.join(root, document), 'utf8');
  return [...markdown.matchAll(/^```(\w*)\n([\s\S]*?)^```$/gm)].map(({ index, 1: language, 2: text }) => ({
    where: `${document}:${markdown.slice(0, index).split('\n').length + 1}`,
    language: language!,
    text: text!,
  }));
}

/** Returns the commands of a block, each split into words. `&&` separates commands, and quoting follows the POSIX shell. */
export function commandsOf({ text }: Block): string[][] {
  return text
    .trim()
    .split(/\n| && /)
    .map(command => [...command.matchAll(/"([^"]*)"|(\S+)/g)].map(match => match[1] ?? match[2]!));
}
