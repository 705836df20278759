/** Loads `re2js` on first use, and makes its matches interruptible. The latter depends on how this exact version reads its input. */

import { createRequire } from 'node:module';
import type * as Library from 're2js';

export type CompiledPattern = Library.RE2JS;

let library: typeof Library | undefined;

export function loadRe2(): typeof Library {
  try {
    return (library ??= createRequire(import.meta.url)('re2js') as typeof Library);
  } catch (error) {
    if (typeof require !== 'function') throw error;
    // A bundler includes the library for this call.
    return (library = require('re2js') as typeof Library);
  }
}

/** Returns a stand-in for a string that reports how many characters the library reads. `onRead` can throw to end the match. */
export function observedInput(text: string, onRead: (characters: number) => void): string {
  const methods: Pick<string, 'charCodeAt' | 'indexOf'> = {
    charCodeAt(position) {
      onRead(1);
      return text.charCodeAt(position);
    },
    indexOf(part, from = 0) {
      const found = text.indexOf(part, from);
      onRead((found === -1 ? text.length : found) - from);
      return found;
    },
  };
  return Object.assign(Object(text) as string, methods);
}
