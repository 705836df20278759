/** Finds the types that a declaration refers to. */

import { type Declaration, resolve } from './declarations.ts';

/** Types of TypeScript and Node.js that need no import. */
const GLOBALS: ReadonlySet<string> = new Set(
  `AbortSignal Array ArrayBuffer ArrayBufferLike ArrayBufferView AsyncDisposable AsyncGenerator AsyncIterable AsyncIterableIterator
  AsyncIterator Awaited Buffer Date Disposable Error ErrorOptions Exclude Extract Float32Array Float64Array Function Generator
  InstanceType Iterable IterableIterator Iterator IteratorResult Map NodeJS NonNullable Omit Parameters Partial Pick
  Promise PromiseLike Readonly ReadonlyArray ReadonlyMap ReadonlySet Record RegExp Required ReturnType Set Symbol
  TemplateStringsArray Uint8Array URL`.split(/\s+/),
);

function isTypeParameter(name: string, code: string): boolean {
  const inList = String.raw`(?:^\s*(?:\w+ )*[\w.]*\??|[:=(] ?)<(?:.*?, )?(?:const )?${name}(?:[,>]| =| extends)`;
  return new RegExp(String.raw`${inList}|infer ${name}\b|\[${name} in `, 'm').test(code);
}

/** Maps each type name in a declaration to its declaration or its package. Throws if one is undefined. */
export function referencesOf(declaration: Declaration): Map<string, Declaration | string> {
  const code = declaration.code.replaceAll(/\/\*[^]*?\*\/|'[^'\n]*'|"[^"\n]*"/g, '');
  const references = new Map<string, Declaration | string>();
  for (const name of new Set(code.match(/(?<![\w.$])[A-Z]\w*\b(?!\??:)/g))) {
    if (declaration.name.split('.').includes(name)) continue;
    const found = resolve(declaration.file, name);
    if (found !== undefined) references.set(name, found);
    else if (!GLOBALS.has(name) && !isTypeParameter(name, code)) {
      throw new Error(`${declaration.name} in ${declaration.file} uses the undefined type ${name}`);
    }
  }
  return references;
}
