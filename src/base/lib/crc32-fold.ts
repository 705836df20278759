/**
 * Shortens data without changing its CRC-32 (`crc32.ts`). For a page this is four times as fast as tables alone, and
 * from 100 KB on five times.
 *
 * The data is a polynomial over GF(2), and its CRC is the remainder of a division by P = 0x104C11DB7. P divides
 *
 *     Q = x^137 + x^84 + x^80 + x^70 + x^29 + x^8 + 1
 *
 * which was found by search. So P also divides Q^32, which is Q with all exponents multiplied by 32. Therefore a word
 * of 4 bytes can be removed if it is added (xor) to the words 53, 57, 67, 108, 129 and 137 after it. In this way all
 * but the last 640 bytes are removed. A second pass, with Q^8 and single bytes, leaves 144. Each block of 16 bytes
 * needs only six SIMD loads and xors, and no table. The idea comes from "Chorba" (Russell, 2024).
 */

import {
  encodeBody,
  encodeFunctionType,
  encodeModule,
  encodeName,
  FUNCTION_KIND,
  I32,
  MEMORY_KIND,
  V128,
  type Code,
} from './wasm-encoding.ts';
import { get, i32, loopWhile, sequence, set, v128 } from './wasm-instructions.ts';

const BLOCK_SIZE = 16;
const DEGREE = 137;
/** Bytes per degree of Q in the first pass. A larger value leaves more of a page unfolded; a smaller one stalls loads. */
const SCALE = 4;
/** The exponents of the other terms of Q. */
const TERM_EXPONENTS = [84, 80, 70, 29, 8, 0];
/** Blocks per loop iteration. At most 13, so that an iteration does not read what it writes. */
const BLOCKS_PER_STEP = 8;
const STEP_SIZE = BLOCKS_PER_STEP * BLOCK_SIZE;
/** The size of the remaining data after the first pass, and after the second. */
const REMAINDER_SIZE = Math.ceil((DEGREE * SCALE) / STEP_SIZE) * STEP_SIZE;
const FOLDED_SIZE = Math.ceil(DEGREE / BLOCK_SIZE) * BLOCK_SIZE;
/** The maximum input per call. A typical log batch fits. */
const MAX_SIZE = 120 * 1024;

// Offsets in the module's memory. Zeros precede the input of each pass, because nothing is added to its first blocks.
const DATA_OFFSET = REMAINDER_SIZE;
const REMAINDER_OFFSET = DATA_OFFSET + MAX_SIZE + FOLDED_SIZE;
const FOLDED_OFFSET = REMAINDER_OFFSET + REMAINDER_SIZE;
const WASM_MEMORY_PAGES = Math.ceil((FOLDED_OFFSET + FOLDED_SIZE) / 65536);

interface FoldModule {
  readonly memory: { readonly buffer: ArrayBuffer };
  /** Folds `size + REMAINDER_SIZE` bytes from `DATA_OFFSET` to `FOLDED_OFFSET`. */
  fold(size: number): void;
}

/** The subset of the `WebAssembly` global that is used here. Node's type definitions do not declare it. */
interface WebAssemblyObject {
  readonly Module: new (bytes: Uint8Array) => object;
  readonly Instance: new (module: object) => { readonly exports: FoldModule };
}

export class CrcFolder {
  /** The minimum input size. Table lookups are faster for shorter data. */
  static readonly MIN_SIZE: number = REMAINDER_SIZE + STEP_SIZE;

  /** A view of the output of the last `foldPrefix` call. It has the same CRC as all data up to the end of that prefix. */
  readonly folded: DataView;
  readonly #module: FoldModule;
  readonly #memory: Uint8Array;
  readonly #view: DataView;

  private constructor(module: FoldModule) {
    this.#module = module;
    this.#memory = new Uint8Array(module.memory.buffer);
    this.#view = new DataView(module.memory.buffer);
    this.folded = new DataView(module.memory.buffer, FOLDED_OFFSET, FOLDED_SIZE);
  }

  /** Returns undefined if WebAssembly or SIMD is unavailable, or if there is no address space for its memory. */
  static create(): CrcFolder | undefined {
    const { WebAssembly } = globalThis as unknown as { readonly WebAssembly?: WebAssemblyObject };
    if (WebAssembly === undefined) return undefined;
    try {
      return new CrcFolder(new WebAssembly.Instance(new WebAssembly.Module(assembleModule())).exports);
    } catch {
      return undefined;
    }
  }

  /**
   * Folds a prefix of `bytes`, which must have at least `MIN_SIZE` bytes, and returns the size of that prefix. `crc` is the CRC
   * of all preceding data.
   */
  foldPrefix(bytes: Uint8Array, crc: number): number {
    const size = Math.min(bytes.length - (bytes.length % STEP_SIZE), MAX_SIZE);
    this.#memory.set(size === bytes.length ? bytes : bytes.subarray(0, size), DATA_OFFSET);
    // XOR the preceding data's CRC into the first four bytes, which is equivalent to prepending that data.
    this.#view.setInt32(DATA_OFFSET, this.#view.getInt32(DATA_OFFSET) ^ crc);
    this.#module.fold(size - REMAINDER_SIZE);
    return size;
  }
}

/** The indexes of the `fold` function's parameter (`SIZE`) and locals, which start as zeros. Only `OFFSET` changes. */
const [SIZE, OFFSET, ZERO, ZEROS] = [0, 1, 2, 3];

const blockOffsets = (size: number): number[] => Array.from({ length: size / BLOCK_SIZE }, (_, i) => i * BLOCK_SIZE);

/** Emits code that XORs a block with the earlier blocks that fold into it. The block is at `from` plus the local `base`. */
function emitXorSum(base: number, from: number, scale: number): Code {
  const load = (offset: number): Code => v128.load(get(base), offset);
  return TERM_EXPONENTS.reduce((sum, term) => v128.xor(sum, load(from - scale * (DEGREE - term))), load(from));
}

function emitFold(base: number, from: number, size: number, scale: number): Code {
  return sequence(
    ...blockOffsets(size).map(block => v128.store(get(base), from + block, emitXorSum(base, from + block, scale))),
  );
}

/** Emits code that moves the remaining blocks to `to`, and zeroes the originals so that they do not fold into later blocks. */
function emitMove(base: number, from: number, size: number, scale: number, to: number): Code {
  return sequence(
    ...blockOffsets(size).flatMap(block => [
      v128.store(get(ZERO), to + block, emitXorSum(base, from + block, scale)),
      v128.store(get(base), from + block, get(ZEROS)),
    ]),
  );
}

function assembleModule(): Uint8Array {
  const code = sequence(
    loopWhile(
      i32.lt(get(OFFSET), get(SIZE)),
      emitFold(OFFSET, DATA_OFFSET, STEP_SIZE, SCALE),
      set(OFFSET, i32.add(get(OFFSET), i32.const(STEP_SIZE))),
    ),
    emitMove(OFFSET, DATA_OFFSET, REMAINDER_SIZE, SCALE, REMAINDER_OFFSET),
    emitFold(ZERO, REMAINDER_OFFSET, REMAINDER_SIZE - FOLDED_SIZE, 1),
    emitMove(ZERO, FOLDED_OFFSET - FOLDED_SIZE, FOLDED_SIZE, 1, FOLDED_OFFSET),
  );
  return encodeModule({
    types: [encodeFunctionType([I32], [])],
    functions: [[0]],
    memories: [[0, WASM_MEMORY_PAGES]],
    exports: [
      [...encodeName('memory'), MEMORY_KIND, 0],
      [...encodeName('fold'), FUNCTION_KIND, 0],
    ],
    bodies: [encodeBody([I32, I32, V128], code)],
  });
}
