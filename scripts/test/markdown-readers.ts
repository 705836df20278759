/** Finds the tests that may read Markdown, so that only they run again after an edit of the docs. */

import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../../test/support/paths.ts';

/** A string or pattern that ends in `.md`, or a path in `docs`. */
const MARKDOWN_PATH = /\.md['"`$/]|['"`]docs['"`/]/;
const COMMENT_LINE = /^\s*(?:\/\/|\/?\*).*/gm;
const MODULE_PATH = /['"`]([\w./-]+)\.[jt]s['"`]/g;

/** Returns the helpers and scripts that a file imports or starts. The product itself reads no Markdown. */
function modulesNamedIn(file: string, source: string): string[] {
  return [...source.matchAll(MODULE_PATH)]
    .flatMap(([, name]) => [path.posix.join(file, '..', name!), name!.replace(/^(?:\.\/)?dist\//, '')])
    .map(name => `${name}.ts`)
    .filter(name => /^(?:test|scripts)\//.test(name) && existsSync(path.join(ROOT, name)));
}

export function mayReadMarkdown(testFile: string): boolean {
  const files = new Set([testFile]);
  for (const file of files) {
    const source = readFileSync(path.join(ROOT, file), 'utf8').replaceAll(COMMENT_LINE, '');
    if (MARKDOWN_PATH.test(source)) return true;
    for (const name of modulesNamedIn(file, source)) files.add(name);
  }
  return false;
}
