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

// --- The module (WebAssembly core specification 2.0, section 5) ---------------------------------------------------

const I32 = 0x7f;
const V128 = 0x7b;
const EMPTY_BLOCK_TYPE = 0x40;
const LOOP = 0x03;
const END = 0x0b;
const BRANCH_IF = 0x0d;
const LOCAL_GET = 0x20;
const LOCAL_SET = 0x21;
const CONST = 0x41;
const LESS = 0x49;
const ADD = 0x6a;
const LOAD = [0xfd, 0x00];
const STORE = [0xfd, 0x0b];
const XOR = [0xfd, 0x51];
/** Loads and stores declare only byte alignment. */
const ALIGNMENT = 0;

/** The indexes of the `fold` function's parameter (`SIZE`) and locals, which start as zeros. Only `OFFSET` changes. */
const [SIZE, OFFSET, ZERO, ZEROS] = [0, 1, 2, 3];

const memoryOperand = (offset: number): number[] => [ALIGNMENT, ...leb128(offset)];
const blockOffsets = (size: number): number[] => Array.from({ length: size / BLOCK_SIZE }, (_, i) => i * BLOCK_SIZE);

/** Emits code that XORs a block with the earlier blocks that fold into it. The block is at `from` plus the local `base`. */
function emitXorSum(base: number, from: number, scale: number): number[] {
  const load = (offset: number): number[] => [LOCAL_GET, base, ...LOAD, ...memoryOperand(offset)];
  return [...load(from), ...TERM_EXPONENTS.flatMap(term => [...load(from - scale * (DEGREE - term)), ...XOR])];
}

function emitFold(base: number, from: number, size: number, scale: number): number[] {
  return blockOffsets(size).flatMap(block => [
    LOCAL_GET,
    base,
    ...emitXorSum(base, from + block, scale),
    ...STORE,
    ...memoryOperand(from + block),
  ]);
}

/** Emits code that moves the remaining blocks to `to`, and zeroes the originals so that they do not fold into later blocks. */
function emitMove(base: number, from: number, size: number, scale: number, to: number): number[] {
  return blockOffsets(size).flatMap(block => [
    ...[LOCAL_GET, ZERO, ...emitXorSum(base, from + block, scale), ...STORE, ...memoryOperand(to + block)],
    ...[LOCAL_GET, base, LOCAL_GET, ZEROS, ...STORE, ...memoryOperand(from + block)],
  ]);
}

function assembleModule(): Uint8Array {
  const body = [
    ...[2, 2, I32, 1, V128],
    ...[LOOP, EMPTY_BLOCK_TYPE, ...emitFold(OFFSET, DATA_OFFSET, STEP_SIZE, SCALE)],
    // `CONST` takes a signed LEB128, but `STEP_SIZE` (128) has the same encoding signed and unsigned.
    ...[LOCAL_GET, OFFSET, CONST, ...leb128(STEP_SIZE), ADD, LOCAL_SET, OFFSET],
    ...[LOCAL_GET, OFFSET, LOCAL_GET, SIZE, LESS, BRANCH_IF, 0, END],
    ...emitMove(OFFSET, DATA_OFFSET, REMAINDER_SIZE, SCALE, REMAINDER_OFFSET),
    ...emitFold(ZERO, REMAINDER_OFFSET, REMAINDER_SIZE - FOLDED_SIZE, 1),
    ...emitMove(ZERO, FOLDED_OFFSET - FOLDED_SIZE, FOLDED_SIZE, 1, FOLDED_OFFSET),
    END,
  ];
  return Uint8Array.from([
    ...[0x00, 0x61, 0x73, 0x6d, 0x01, 0x00, 0x00, 0x00],
    ...encodeSection(1, [1, 0x60, 1, I32, 0]),
    ...encodeSection(3, [1, 0]),
    ...encodeSection(5, [1, 0, WASM_MEMORY_PAGES]),
    ...encodeSection(7, [2, ...encodeName('memory'), 2, 0, ...encodeName('fold'), 0, 0]),
    ...encodeSection(10, [1, ...leb128(body.length), ...body]),
  ]);
}

function encodeSection(id: number, content: readonly number[]): number[] {
  return [id, ...leb128(content.length), ...content];
}

function encodeName(text: string): number[] {
  return [text.length, ...Array.from(text, character => character.charCodeAt(0))];
}

/** Encodes an unsigned number as LEB128. */
function leb128(value: number): number[] {
  const rest = value >>> 7;
  return rest === 0 ? [value] : [(value & 0x7f) | 0x80, ...leb128(rest)];
}
