/** Encodes small WebAssembly modules at run time (WebAssembly core specification 2.0, section 5). */

export type Code = readonly number[];

export const I32 = 0x7f;
export const I64 = 0x7e;
export const F64 = 0x7c;
export const V128 = 0x7b;

const SECTION_IDS = { types: 1, imports: 2, functions: 3, memories: 5, exports: 7, bodies: 10 };

/** The kinds of imports and exports. */
export const FUNCTION_KIND = 0;
export const MEMORY_KIND = 2;

type Section = 'types' | 'imports' | 'functions' | 'memories' | 'exports' | 'bodies';

export function encodeModule(sections: Partial<Record<Section, readonly Code[]>>): Uint8Array {
  const content = Object.entries(SECTION_IDS).map(([name, id]) => {
    const entries = sections[name as Section];
    return entries === undefined ? [] : [id].concat(withLength(leb128(entries.length).concat(...entries)));
  });
  return Uint8Array.from([0x00, 0x61, 0x73, 0x6d, 0x01, 0x00, 0x00, 0x00].concat(...content));
}

export function encodeFunctionType(parameters: Code, results: Code): Code {
  return [0x60, ...withLength(parameters), ...withLength(results)];
}

/** `locals` has the type of each local variable. */
export function encodeBody(locals: Code, code: Code): Code {
  return withLength([locals.length, ...locals.flatMap(type => [1, type]), ...code, 0x0b]);
}

/** `description` is the kind of the import, followed by its type. */
export function encodeImport(module: string, name: string, ...description: Code): Code {
  return [...encodeName(module), ...encodeName(name), ...description];
}

export function encodeName(text: string): Code {
  return withLength(Array.from(text, character => character.charCodeAt(0)));
}

/** Encodes an unsigned number as LEB128. */
export function leb128(value: number): Code {
  const rest = value >>> 7;
  return rest === 0 ? [value] : [(value & 0x7f) | 0x80, ...leb128(rest)];
}

function withLength(bytes: Code): Code {
  return leb128(bytes.length).concat(bytes);
}
