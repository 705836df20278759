/**
 * SQLite in this thread, started synchronously: `require()` and constructors cannot wait for a promise, with which the
 * module's own JavaScript begins. Databases live in memory, because there is no file system. Of all files only
 * /dev/urandom can be opened, from which SQLite takes its random numbers.
 */

import { existsSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { DqliteError, messageOf } from '../../lib/errors.ts';
import { Heap } from '../../sqlite/internals/heap.ts';
import { enlargeStack } from '../../sqlite/internals/stack.ts';
import type { Exports, Memory, Pointer } from '../../sqlite/internals/wasm.ts';
import type { PlainExports } from './exports.ts';

interface WasmMemory extends Memory {
  grow(pages: number): number;
}

interface Wasm {
  readonly Memory: new (size: { readonly initial: number; readonly maximum: number }) => WasmMemory;
  readonly Module: {
    new (bytes: Uint8Array): object;
    imports(module: object): { readonly module: string; readonly name: string; readonly kind: string }[];
  };
  readonly Instance: new (module: object, imports: object) => { readonly exports: unknown };
}

/** TypeScript's libraries for Node do not have it. */
const { WebAssembly: wasm } = globalThis as unknown as { readonly WebAssembly: Wasm };

const FILE = '@sqlite.org/sqlite-wasm/sqlite3.wasm';
/** Where bundlers put it (docs/guides/embedding.md). */
const BESIDE_BUNDLE = './sqlite3.wasm';
const PAGE = 65_536;
const FIRST_PAGES = 128;
const MAX_PAGES = 32_768;
/** The error numbers of the module's C library: no such file, and no such descriptor. */
const ENOENT = 44;
const EBADF = 8;
/** The descriptor of /dev/urandom. */
const RANDOM = 100;

let module: object | undefined;

function compiled(): object {
  const beside = new URL(BESIDE_BUNDLE, import.meta.url);
  try {
    return new wasm.Module(readFileSync(existsSync(beside) ? beside : createRequire(import.meta.url).resolve(FILE)));
  } catch (error) {
    throw new DqliteError('CONFIGURATION', `SQLite was not found: ${messageOf(error)}`, {
      cause: error,
      hint: 'tell the bundler to write sqlite3.wasm: docs/guides/embedding.md, "Bundlers"',
    });
  }
}

/** An instance of SQLite's module, with what functions and tables of the program need. */
export class Instance {
  readonly exports: PlainExports;
  readonly heap: Heap;
  /** Memory for results that SQLite returns through pointers. */
  readonly out: Pointer;

  constructor(exports: Exports, heap: Heap, out: Pointer) {
    this.exports = exports as PlainExports;
    this.heap = heap;
    this.out = out;
  }

  /** Copies a text with a NUL after it into SQLite's heap. The caller frees it. */
  text(text: string): Pointer {
    return this.bytes(Buffer.from(`${text}\0`));
  }

  /** Copies bytes into SQLite's heap. The caller frees them. */
  bytes(bytes: Uint8Array): Pointer {
    const pointer = this.exports.sqlite3_malloc(Math.max(bytes.length, 1));
    if (pointer === 0) throw new RangeError('SQLite has no memory left');
    this.heap.bytes.set(bytes, pointer);
    return pointer;
  }

  /**
   * Makes a function callable through a pointer. `parameters`: `i` for 32 bits and `j` for 64. Its memory is never freed.
   */
  install(callee: (...values: never[]) => unknown, parameters: string, result: '' | 'i' | 'j' = ''): Pointer {
    const typesOf = (letters: string): number[] => Array.from(letters, letter => (letter === 'j' ? 0x7e : 0x7f));
    const type = [0x60, parameters.length, ...typesOf(parameters), result.length, ...typesOf(result)];
    // A module that imports e.f and exports it as f: only functions of modules can stand in the table.
    const bytes = Uint8Array.from([
      ...[0x00, 0x61, 0x73, 0x6d, 0x01, 0x00, 0x00, 0x00],
      ...[0x01, type.length + 1, 0x01, ...type],
      ...[0x02, 0x07, 0x01, 0x01, 0x65, 0x01, 0x66, 0x00, 0x00],
      ...[0x07, 0x05, 0x01, 0x01, 0x66, 0x00, 0x00],
    ]);
    const { exports } = new wasm.Instance(new wasm.Module(bytes), { e: { f: callee } });
    const table = this.exports.__indirect_function_table;
    const pointer = table.length;
    table.grow(1);
    table.set(pointer, (exports as { readonly f: unknown }).f);
    return pointer;
  }
}

let shared: Instance | undefined;

/** The instance for all databases in this thread's memory. */
export const plainSqlite = (): Instance => (shared ??= start());

function start(): Instance {
  const { instance } = newInstance();
  enlargeStack(instance.exports);
  return instance;
}

export function newInstance(): { readonly instance: Instance; readonly memory: Memory } {
  module ??= compiled();
  const memory = new wasm.Memory({ initial: FIRST_PAGES, maximum: MAX_PAGES });
  const heap = new Heap(memory);
  const exports = new wasm.Instance(module, importsOf(module, memory, heap)).exports as PlainExports;
  exports.__wasm_call_ctors();
  exports.sqlite3_initialize();
  return { instance: new Instance(exports, heap, exports.sqlite3_malloc(16)), memory };
}

/** What SQLite calls of its C library. All that is about files fails. */
function importsOf(module: object, memory: WasmMemory, heap: Heap): object {
  const own: Readonly<Record<string, unknown>> = {
    memory,
    emscripten_date_now: () => Date.now(),
    emscripten_get_now: () => performance.now(),
    emscripten_get_heap_max: () => MAX_PAGES * PAGE,
    emscripten_resize_heap: (size: number) => grow(memory, size >>> 0),
    clock_time_get: (clock: number, _precision: bigint, out: Pointer) => {
      heap.view.setBigInt64(out, BigInt(Math.round((clock === 0 ? Date.now() : performance.now()) * 1e6)), true);
      return 0;
    },
    environ_sizes_get: (count: Pointer, size: Pointer) => heap.setUint32(count, 0) + heap.setUint32(size, 0),
    environ_get: () => 0,
    _tzset_js: () => {},
    _localtime_js: (seconds: bigint, out: Pointer) => writeLocalTime(heap, Number(seconds), out),
    __syscall_openat: (_directory: number, path: Pointer) => (heap.string(path) === '/dev/urandom' ? RANDOM : -ENOENT),
    __syscall_fcntl64: () => 0,
    fd_close: () => 0,
    fd_read: (descriptor: number, vectors: Pointer, count: number, read: Pointer) =>
      descriptor === RANDOM ? fillRandom(heap, vectors, count, read) : EBADF,
  };
  const imports: Record<string, Record<string, unknown>> = {};
  for (const { module: from, name } of wasm.Module.imports(module)) {
    (imports[from] ??= {})[name] = own[name] ?? (() => (from === 'env' ? -ENOENT : EBADF));
  }
  return imports;
}

function grow(memory: WasmMemory, size: number): number {
  const have = memory.buffer.byteLength;
  // Growing is expensive, so take a fifth more than is needed, if that is possible.
  for (const wanted of [Math.max(size, have * 1.2), size]) {
    try {
      memory.grow(Math.ceil((wanted - have) / PAGE));
      return 1;
    } catch {
      // SQLite reports that it has no memory.
    }
  }
  return 0;
}

function fillRandom(heap: Heap, vectors: Pointer, count: number, read: Pointer): number {
  let total = 0;
  for (let i = 0; i < count; i++) {
    const start = heap.uint32(vectors + 8 * i);
    const size = heap.uint32(vectors + 8 * i + 4);
    crypto.getRandomValues(heap.bytes.subarray(start, start + size));
    total += size;
  }
  return heap.setUint32(read, total);
}

/** Writes C's `struct tm`. */
function writeLocalTime(heap: Heap, seconds: number, out: Pointer): void {
  const date = new Date(seconds * 1000);
  const year = date.getFullYear();
  const midnight = (month: number, day: number): number => Date.UTC(year, month, day);
  const dayOfYear = (midnight(date.getMonth(), date.getDate()) - midnight(0, 1)) / 86_400_000;
  const time = [date.getSeconds(), date.getMinutes(), date.getHours(), date.getDate(), date.getMonth(), year - 1900];
  const offset = -60 * date.getTimezoneOffset();
  const fields = [...time, date.getDay(), dayOfYear, 0, offset];
  for (const [i, field] of fields.entries()) heap.setUint32(out + 4 * i, field);
}
