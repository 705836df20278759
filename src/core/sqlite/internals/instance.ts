/**
 * Loads SQLite's WebAssembly module. The package's JavaScript is not used, because it starts asynchronously and the
 * synchronous driver cannot wait for a promise. Each thread patches and compiles the module once.
 */

import { hash } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';
import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import {
  encodeFunctionType,
  encodeImport,
  encodeModule,
  encodeName,
  FUNCTION_KIND,
  I32,
  I64,
} from '../../../base/lib/wasm-encoding.ts';
import { Heap } from './heap.ts';
import { applyPatch, PATCHES } from './patches.ts';
import { MAX_PAGES, systemCalls } from './system-calls.ts';
import { wasm, type Exports, type Pointer, type WasmMemory } from './wasm.ts';

/** The exact build is required: the patches depend on its bytes, and other files on its callback order and heap layout. */
const BUILD = {
  version: '3.55.0-build1',
  sha256: '179b9ead9276152427a51ff88a9e670fb35a13ff432713f9fdf0a4788ecdb3b5',
} as const;
const WASM_SPECIFIER = '@sqlite.org/sqlite-wasm/sqlite3.wasm';
/** The path at which bundlers emit the WASM file (docs/guides/embedding.md). */
const BUNDLED_PATH = './sqlite3.wasm';
const INITIAL_WASM_PAGES = 128;

type Callback = (...values: never[]) => unknown;
/** The members of a C struct: integers, pointers and methods. */
type StructMembers = Readonly<Record<string, number | Callback>>;

interface StructLayout {
  readonly name: string;
  readonly sizeof: number;
  readonly members: Readonly<Record<string, { readonly offset: number; readonly signature: string }>>;
}

let patchedModule: object | undefined;
let layouts: readonly StructLayout[] | undefined;
const adapters = new Map<string, object>();

function readSqliteFile(): { readonly file: string; readonly bytes: Buffer } {
  const bundled = new URL(BUNDLED_PATH, import.meta.url);
  try {
    const file = existsSync(bundled) ? fileURLToPath(bundled) : createRequire(import.meta.url).resolve(WASM_SPECIFIER);
    return { file, bytes: readFileSync(file) };
  } catch (error) {
    throw new DqliteError('CONFIGURATION', `cannot load SQLite: ${messageOf(error)}`, {
      cause: error,
      hint: 'configure your bundler to emit sqlite3.wasm: see "Bundlers" in docs/guides/embedding.md',
    });
  }
}

function compileSqliteModule(): object {
  const { file, bytes } = readSqliteFile();
  if (hash('sha256', bytes) !== BUILD.sha256) {
    throw new DqliteError('UNSUPPORTED', `${file} is not the required build of SQLite, ${BUILD.version}`, {
      hint: `install exactly @sqlite.org/sqlite-wasm ${BUILD.version}, and copy its sqlite3.wasm into a bundle unchanged`,
    });
  }
  for (const patch of Object.values(PATCHES)) applyPatch(bytes, patch);
  return new wasm.Module(bytes);
}

/** Returns a module that imports `e.f` and exports it as `f`. The function table accepts only WebAssembly functions. */
function compileCallbackAdapter(signature: string): object {
  const [, result, parameters] = /^(\w)\((\w*)\)$/.exec(signature)!;
  const typesOf = (letters: string): number[] => Array.from(letters, letter => (letter === 'j' ? I64 : I32));
  return new wasm.Module(
    encodeModule({
      types: [encodeFunctionType(typesOf(parameters!), typesOf(result === 'v' ? '' : result!))],
      imports: [encodeImport('e', 'f', FUNCTION_KIND, 0)],
      exports: [[...encodeName('f'), FUNCTION_KIND, 0]],
    }),
  );
}

/** One instance of SQLite, with its own memory. */
export class WasmInstance {
  readonly exports: Exports;
  readonly memory: WasmMemory;
  readonly heap: Heap;
  /** Memory for results that SQLite returns through pointers. */
  readonly outPointer: Pointer;
  /** The zone of the running statement's 'localtime' and 'utc'. `clientZone` must accept it. Undefined means that of this process. */
  timeZone: string | undefined = undefined;
  /** How often statements have used the time zone. */
  localTimeReads: number = 0;

  /** Throws DqliteError if SQLite's file is missing or is another build. Only the tests of the patches pass a module. */
  constructor(module: object = (patchedModule ??= compileSqliteModule())) {
    const memory = new wasm.Memory({ initial: INITIAL_WASM_PAGES, maximum: MAX_PAGES });
    this.memory = memory;
    this.heap = new Heap(memory);
    const readTimeZone = (): string | undefined => {
      this.localTimeReads++;
      return this.timeZone;
    };
    this.exports = new wasm.Instance(module, systemCalls(module, memory, this.heap, readTimeZone)).exports as Exports;
    this.exports.__wasm_call_ctors();
    this.exports.sqlite3_initialize();
    this.outPointer = this.exports.malloc(16);
  }

  /** Copies a string into SQLite's heap and terminates it with NUL. The caller frees it. */
  allocateText(text: string): Pointer {
    return this.allocateBytes(Buffer.from(`${text}\0`));
  }

  /** Copies bytes into SQLite's heap. The caller frees them. */
  allocateBytes(bytes: Uint8Array): Pointer {
    const pointer = this.exports.sqlite3_malloc(Math.max(bytes.length, 1));
    if (pointer === 0) throw new RangeError('SQLite is out of memory');
    this.heap.bytes.set(bytes, pointer);
    return pointer;
  }

  /**
   * Returns a C function pointer for a callback. The pointer is never freed. `signature` lists the result and parameter
   * types, as in `i(pj)`: `v` is void, `j` is a 64-bit integer, and any other letter is 32 bits.
   */
  installCallback(callback: Callback, signature: string): Pointer {
    const compiled = adapters.get(signature) ?? compileCallbackAdapter(signature);
    adapters.set(signature, compiled);
    const { exports } = new wasm.Instance(compiled, { e: { f: callback } });
    return this.installFunction((exports as { readonly f: Callback }).f);
  }

  /** Returns a C function pointer for a function that a WebAssembly module exports. The pointer is never freed. */
  installFunction(callee: Callback): Pointer {
    const table = this.exports.__indirect_function_table;
    const pointer = table.grow(1);
    table.set(pointer, callee);
    return pointer;
  }

  /** Fails the current call of a JavaScript SQL function with this message. */
  failCall(context: Pointer, message: string): void {
    const { exports, heap } = this;
    const bytes = encodeUtf8(message);
    const pointer = exports.sqlite3_malloc(bytes.length);
    if (pointer === 0) return exports.sqlite3_result_error_nomem(context);
    heap.bytes.set(bytes, pointer);
    exports.sqlite3_result_error(context, pointer, bytes.length);
    exports.sqlite3_free(pointer);
  }

  /** Allocates one of SQLite's public structs. Omitted members are set to 0. */
  allocateStruct(name: string, values: StructMembers): Pointer {
    const { sizeof, members } = this.#layout(name);
    const pointer = this.allocateBytes(new Uint8Array(sizeof));
    for (const [member, value] of Object.entries(values)) {
      const { offset, signature } = members[member]!;
      this.heap.setUint32(pointer + offset, typeof value === 'number' ? value : this.installCallback(value, signature));
    }
    return pointer;
  }

  /** Registers a VFS as the default, so that SQLite never uses its built-in one, not even to seed its random numbers. */
  registerVfs(name: string, members: StructMembers): void {
    const szOsFile = this.#layout('sqlite3_file').sizeof;
    const pointer = this.allocateStruct('sqlite3_vfs', {
      szOsFile,
      mxPathname: 512,
      zName: this.allocateText(name),
      ...members,
    });
    this.exports.sqlite3_vfs_register(pointer, 1);
  }

  #layout(name: string): StructLayout {
    layouts ??= (JSON.parse(this.heap.string(this.exports.sqlite3__wasm_enum_json())!) as { structs: StructLayout[] })
      .structs;
    return layouts.find(layout => layout.name === name)!;
  }
}
