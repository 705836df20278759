/** Loads `re2js` on first use, makes its matches interruptible, and estimates its memory. The last two depend on this exact version. */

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

/** Like `pattern.test`, but reports how many characters the library reads. `onRead` can throw to end the match. */
export function observedTest(pattern: CompiledPattern, text: string, onRead: (characters: number) => void): boolean {
  const re2 = pattern.re2() as Re2Internals;
  // The library converts its argument to a primitive string, so replace that string where it enters the engine.
  const executeEngine: Re2Internals['executeEngine'] = (input, ...rest) => {
    input.charSequence = observedText(text, onRead);
    return re2.executeEngine(input, ...rest);
  };
  return re2.match.call({ executeEngine }, text);
}

/** The methods through which the library reads its input. */
type Re2Text = Pick<string, 'charCodeAt' | 'indexOf'>;

function observedText(text: string, onRead: (characters: number) => void): Re2Text {
  return {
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
}

interface Re2Program {
  readonly inst: readonly { readonly runes?: ArrayLike<number> | null; readonly next?: ArrayLike<number> | null }[];
}

interface Re2Internals {
  readonly prog: Re2Program;
  readonly onepass: Re2Program | null;
  readonly lazyDFA: { readonly stateBudget: number; readonly memBudget: number } | null;
  match(this: Pick<Re2Internals, 'executeEngine'>, text: string): boolean;
  executeEngine(input: { charSequence: Re2Text }, ...rest: unknown[]): unknown;
}

const PATTERN_BYTES = 4096;
const INSTRUCTION_BYTES = 256;
const ELEMENT_BYTES = 16;

/** Estimates the memory of a pattern without its automaton. */
export function programBytes(pattern: CompiledPattern): number {
  const { prog, onepass } = pattern.re2() as Re2Internals;
  const instructions = [...prog.inst, ...(onepass?.inst ?? [])];
  let bytes = PATTERN_BYTES + INSTRUCTION_BYTES * instructions.length;
  for (const table of new Set(instructions.flatMap(({ runes, next }) => [runes, next])))
    bytes += ELEMENT_BYTES * (table?.length ?? 0);
  return bytes;
}

/** Returns the memory of a pattern's automaton. Matches make it grow, up to 8 MiB. */
export function automatonBytes(pattern: CompiledPattern): number {
  const { lazyDFA } = pattern.re2() as Re2Internals;
  return lazyDFA === null ? 0 : lazyDFA.stateBudget - lazyDFA.memBudget;
}
