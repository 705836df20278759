/** SQL whose parameters know their possible values, so that it can be run with other values or written with literals. */

import type { Value } from '../workload.ts';

/** A `?` in a statement. */
export interface Parameter {
  readonly first: Value;
  readonly values: readonly Value[];
  /** The values of the column that the parameter is compared with, by row. Values from one row seldom give an empty result. */
  readonly byRow?: readonly Value[];
}

/** SQL text, or a parameter in it. */
export type Part = string | Parameter;

export const isParameter = (part: Part): part is Parameter => typeof part !== 'string';

export const literalOf = (value: Value): string => (typeof value === 'string' ? `'${value}'` : String(value));

/** Replaces the parameters with their first values. */
export const withLiterals = (parts: readonly Part[]): string =>
  parts.map(part => (isParameter(part) ? literalOf(part.first) : part)).join('');

export const sql = (texts: TemplateStringsArray, ...parts: readonly (Part | readonly Part[])[]): Part[] =>
  texts.flatMap((text, i) => [text, ...[parts[i] ?? []].flat()]);

export const joined = (lists: readonly (readonly Part[])[], separator: string): Part[] =>
  lists.flatMap((list, i) => (i === 0 ? list : [separator, ...list]));

/** Marks a clause that affects only the plan. The reference omits it. */
export const hint = (clause: string): string => ` /*<*/ ${clause} /*>*/`;

export const withoutHints = (text: string): string => text.replaceAll(/\/\*<\*\/.*?\/\*>\*\//g, '');
