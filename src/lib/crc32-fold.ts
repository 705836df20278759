/**
 * Makes data shorter without changing its CRC-32 (`crc32.ts`). For 12 KB this is three times as fast as tables alone,
 * from 100 KB on five to six times.
 *
 * The data is a polynomial over GF(2), and its CRC is the remainder of a division by P = 0x104C11DB7. P divides
 *
 *     Q = x^137 + x^84 + x^80 + x^70 + x^29 + x^8 + 1
 *
 * which was found by search. So P also divides Q^128, which is Q with all exponents multiplied by 128. Therefore a
 * block of 16 bytes can be removed if it is added (xor) to the blocks 53, 57, 67, 108, 129 and 137 after it. In this
 * way all blocks but the last 137 are removed. Each block needs only six loads and xors of SIMD, and no table. The idea
 * comes from "Chorba" (Russell, 2024).
 */

const BLOCK_SIZE = 16;
const DEGREE = 137;
/** The exponents of the other terms of Q. */
const TERMS = [84, 80, 70, 29, 8, 0];
/** Blocks per turn of the loop. At most 53, because a turn must not read what it writes. */
const UNROLLED = 8;
const STEP_SIZE = UNROLLED * BLOCK_SIZE;
/** The size of a piece after folding. */
const REST_SIZE = DEGREE * BLOCK_SIZE;
/** The number of bytes that are removed from a piece at most. A usual batch of the log fits into one piece. */
const HEAD_SIZE = 120 * 1024;
/** Zeros after the head, which the loop adds where no earlier block was removed. */
const NOTHING_SIZE = REST_SIZE + STEP_SIZE;

// Offsets in the module's memory.
const HEAD_AT = REST_SIZE;
const REST_AT = HEAD_AT + HEAD_SIZE + NOTHING_SIZE;
const FOLDED_AT = REST_AT + NOTHING_SIZE;
const PAGES = Math.ceil((FOLDED_AT + NOTHING_SIZE) / 65536);

/** The first `size` bytes of the data were processed. `folded` has the same CRC. It is valid until the next call. */
export interface FoldedPiece {
  readonly size: number;
  readonly folded: Uint8Array;
}

interface FoldModule {
  readonly memory: { readonly buffer: ArrayBuffer };
  /**
   * Processes the blocks of `data` from `removed` to `end`. Adds to each block the blocks that were removed before it,
   * and writes the sum to `sums`.
   */
  fold(removed: number, end: number, data: number, sums: number): void;
}

/** The part of WebAssembly that is used here. TypeScript's libraries for Node do not have it. */
interface WebAssemblyObject {
  readonly Module: new (bytes: Uint8Array) => object;
  readonly Instance: new (module: object) => { readonly exports: FoldModule };
}

export class Fold {
  /** For fewer bytes, tables are faster. */
  static readonly MIN_SIZE: number = 2 * REST_SIZE;

  readonly #module: FoldModule;
  readonly #memory: Uint8Array;
  readonly #view: DataView;
  readonly #folded: Uint8Array;

  private constructor(module: FoldModule) {
    this.#module = module;
    this.#memory = new Uint8Array(module.memory.buffer);
    this.#view = new DataView(module.memory.buffer);
    this.#folded = this.#memory.subarray(FOLDED_AT, FOLDED_AT + REST_SIZE);
  }

  /** Returns undefined without WebAssembly, without SIMD, or without address space for the memory. */
  static create(): Fold | undefined {
    const { WebAssembly } = globalThis as unknown as { readonly WebAssembly?: WebAssemblyObject };
    if (WebAssembly === undefined) return undefined;
    try {
      return new Fold(new WebAssembly.Instance(new WebAssembly.Module(assemble())).exports);
    } catch {
      return undefined;
    }
  }

  /**
   * Processes the beginning of `bytes`, which must have at least `MIN_SIZE` bytes. `crc`: the CRC of the bytes before
   * them.
   */
  next(bytes: Uint8Array, crc: number): FoldedPiece {
    const memory = this.#memory;
    const steps = Math.floor((bytes.length - REST_SIZE) / STEP_SIZE);
    const headSize = Math.min(steps * STEP_SIZE, HEAD_SIZE);
    const size = headSize + REST_SIZE;
    const end = HEAD_AT + headSize;
    memory.set(bytes.subarray(0, headSize), HEAD_AT);
    memory.fill(0, end, end + NOTHING_SIZE);
    memory.set(bytes.subarray(headSize, size), REST_AT);
    // Adding the CRC of the previous bytes to the next four bytes has the same effect as the previous bytes themselves.
    this.#view.setInt32(HEAD_AT, this.#view.getInt32(HEAD_AT) ^ crc);
    this.#module.fold(0, headSize, HEAD_AT, HEAD_AT);
    this.#module.fold(headSize, size, REST_AT, FOLDED_AT);
    return { size, folded: this.#folded };
  }
}

// --- The module (WebAssembly core specification 2.0, section 5) ---------------------------------------------------

const I32 = 0x7f;
const EMPTY = 0x40;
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
/** Loads and stores promise no alignment but that of a byte. */
const ALIGNMENT = 0;

/** The numbers of the function's parameters. */
const [REMOVED, LAST, DATA, SUMS] = [0, 1, 2, 3];

function assemble(): Uint8Array {
  const body: number[] = [0, LOOP, EMPTY];
  for (let block = 0; block < UNROLLED; block++) {
    const at = (exponent: number): number[] => [ALIGNMENT, ...unsigned(BLOCK_SIZE * (exponent + block))];
    body.push(LOCAL_GET, SUMS, LOCAL_GET, DATA, ...LOAD, ...at(0));
    for (const exponent of TERMS) body.push(LOCAL_GET, REMOVED, ...LOAD, ...at(exponent), ...XOR);
    body.push(...STORE, ...at(0));
  }
  for (const local of [REMOVED, DATA, SUMS]) {
    // 128 has the same encoding as a signed and as an unsigned number.
    body.push(LOCAL_GET, local, CONST, ...unsigned(STEP_SIZE), ADD, LOCAL_SET, local);
  }
  body.push(LOCAL_GET, REMOVED, LOCAL_GET, LAST, LESS, BRANCH_IF, 0, END, END);
  return Uint8Array.from([
    ...[0x00, 0x61, 0x73, 0x6d, 0x01, 0x00, 0x00, 0x00],
    ...section(1, [1, 0x60, 4, I32, I32, I32, I32, 0]),
    ...section(3, [1, 0]),
    ...section(5, [1, 0, PAGES]),
    ...section(7, [2, ...name('memory'), 2, 0, ...name('fold'), 0, 0]),
    ...section(10, [1, ...unsigned(body.length), ...body]),
  ]);
}

function section(id: number, content: readonly number[]): number[] {
  return [id, ...unsigned(content.length), ...content];
}

function name(text: string): number[] {
  return [text.length, ...Array.from(text, character => character.charCodeAt(0))];
}

/** Encodes an unsigned number as LEB128. */
function unsigned(value: number): number[] {
  const rest = value >>> 7;
  return rest === 0 ? [value] : [(value & 0x7f) | 0x80, ...unsigned(rest)];
}
