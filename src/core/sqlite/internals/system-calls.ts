/** The part of a C library that SQLite's WebAssembly module imports: memory growth, clocks and local time. */

import { realClock } from '../../../base/host/index.ts';
import { clientZone } from '../../../base/lib/time-zones.ts';
import type { Heap } from './heap.ts';
import { wasm, type WasmMemory, type Pointer } from './wasm.ts';

interface GrowableMemory extends WasmMemory {
  grow(pages: number): number;
}

const WASM_PAGE_BYTES = 65_536;
/** The maximum heap size in WASM pages. It equals 2 GiB, so that pointers are never negative. */
export const MAX_PAGES = 32_768;
const MAX_EXTRA_GROWTH_BYTES = 96 * 2 ** 20;
/** Emscripten's error numbers. */
const ENOENT = 44;
const EBADF = 8;
const URANDOM_DESCRIPTOR = 100;

/** Returns the module's imports. All file operations fail, except on /dev/urandom, which seeds SQLite's random numbers. */
export function systemCalls(
  module: object,
  memory: WasmMemory,
  heap: Heap,
  timeZone: () => string | undefined,
): object {
  const implemented: Readonly<Record<string, unknown>> = {
    memory,
    emscripten_date_now: () => realClock.wallMs(),
    emscripten_get_now: () => realClock.monotonicMs(),
    emscripten_get_heap_max: () => MAX_PAGES * WASM_PAGE_BYTES,
    emscripten_resize_heap: (size: number) => growHeap(memory, size >>> 0),
    clock_time_get: (clock: number, _precision: bigint, out: Pointer) => {
      heap.view.setBigInt64(
        out,
        BigInt(Math.round((clock === 0 ? realClock.wallMs() : realClock.monotonicMs()) * 1e6)),
        true,
      );
      return 0;
    },
    environ_sizes_get: (count: Pointer, size: Pointer) => heap.setUint32(count, 0) + heap.setUint32(size, 0),
    environ_get: () => 0,
    _tzset_js: () => {},
    _localtime_js: (seconds: bigint, out: Pointer) => writeLocalTime(heap, Number(seconds), timeZone(), out),
    __syscall_openat: (_directory: number, path: Pointer) =>
      heap.string(path) === '/dev/urandom' ? URANDOM_DESCRIPTOR : -ENOENT,
    __syscall_fcntl64: () => 0,
    fd_close: () => 0,
    fd_read: (descriptor: number, vectors: Pointer, count: number, read: Pointer) =>
      descriptor === URANDOM_DESCRIPTOR ? fillRandom(heap, vectors, count, read) : EBADF,
  };
  const imports: Record<string, Record<string, unknown>> = {};
  for (const { module: from, name } of wasm.Module.imports(module)) {
    (imports[from] ??= {})[name] = implemented[name] ?? (() => (from === 'env' ? -ENOENT : EBADF));
  }
  return imports;
}

function growHeap(memory: WasmMemory, size: number): number {
  const currentBytes = memory.buffer.byteLength;
  // Growing memory is expensive, so allocate extra if possible.
  for (const wanted of [Math.max(size, Math.min(currentBytes * 1.2, size + MAX_EXTRA_GROWTH_BYTES)), size]) {
    try {
      (memory as GrowableMemory).grow(Math.ceil((wanted - currentBytes) / WASM_PAGE_BYTES));
      return 1;
    } catch {
      // If no attempt succeeds, SQLite reports that it is out of memory.
    }
  }
  return 0;
}

function fillRandom(heap: Heap, vectors: Pointer, count: number, read: Pointer): number {
  let total = 0;
  for (let i = 0; i < count; i++) {
    const start = heap.uint32(vectors + 8 * i);
    const size = heap.uint32(vectors + 8 * i + 4);
    crypto.getRandomValues(heap.bytes.subarray(start, start + size) as Uint8Array<ArrayBuffer>);
    total += size;
  }
  return heap.setUint32(read, total);
}

/** Writes C's `struct tm`. Without `timeZone`, the zone of this process applies. */
function writeLocalTime(heap: Heap, seconds: number, timeZone: string | undefined, out: Pointer): void {
  const ms = seconds * 1000;
  const offsetMs = timeZone === undefined ? -60_000 * new Date(ms).getTimezoneOffset() : clientZone(timeZone)!(ms);
  const date = new Date(ms + offsetMs);
  const [year, month, day] = [date.getUTCFullYear(), date.getUTCMonth(), date.getUTCDate()];
  const dayOfYear = (Date.UTC(year, month, day) - Date.UTC(year, 0, 1)) / 86_400_000;
  const time = [date.getUTCSeconds(), date.getUTCMinutes(), date.getUTCHours(), day, month, year - 1900];
  const fields = [...time, date.getUTCDay(), dayOfYear, 0, offsetMs / 1000];
  for (const [i, field] of fields.entries()) heap.setUint32(out + 4 * i, field);
}
