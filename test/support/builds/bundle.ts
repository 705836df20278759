/** Looks into the files of `dist/lib`. */

import { readFileSync } from 'node:fs';

/** Returns the modules in a file of the bundle, relative to `dist/src`. A comment precedes the code of each. */
export function modulesIn(file: string | URL): string[] {
  return [...readFileSync(file, 'utf8').matchAll(/^\/\/(?:#region)? (\w\S*\.js)$/gm)].map(([, name]) => name!);
}
