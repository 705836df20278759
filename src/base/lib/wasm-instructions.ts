/** WebAssembly instructions as nested calls, like the folded text format: `i32.add(get(A), i32.const(4))`. */

import { I32, leb128, type Code } from './wasm-encoding.ts';

export type Instruction = (...operands: Code[]) => Code;

const ELSE = 0x05;
const END = 0x0b;
const EMPTY_BLOCK_TYPE = 0x40;
/** Loads and stores declare only byte alignment. */
const ALIGNMENT = 0;

export const sequence: Instruction = (...parts) => ([] as Code).concat(...parts);

const plain =
  (...opcode: Code): Instruction =>
  (...operands) =>
    sequence(...operands, opcode);
const simd = (opcode: number, ...immediates: Code): Instruction => plain(0xfd, ...leb128(opcode), ...immediates);
const signedLeb128 = (value: bigint): Code =>
  value >= -64n && value < 64n ? [Number(value & 0x7fn)] : [Number(value & 0x7fn) | 0x80, ...signedLeb128(value >> 7n)];

export const get = (local: number): Code => [0x20, local];
export const set = (local: number, value: Code): Code => [...value, 0x21, local];
export const call = (callee: number, ...values: Code[]): Code => sequence(...values, [0x10, callee]);
export const returnWith: Instruction = plain(0x0f);
export const when = (condition: Code, ...body: Code[]): Code =>
  sequence(condition, [0x04, EMPTY_BLOCK_TYPE], ...body, [END]);
export const ifElse = (condition: Code, then: Code, otherwise: Code): Code => when(condition, then, [ELSE], otherwise);
export const loopWhile = (condition: Code, ...body: Code[]): Code =>
  when(condition, [0x03, EMPTY_BLOCK_TYPE], ...body, condition, [0x0d, 0, END]);
/** Evaluates `second` only if `first` is true. */
export const andThen = (first: Code, second: Code): Code =>
  sequence(first, [0x04, I32], second, [ELSE], i32.const(0), [END]);

type Constant = { const(value: number): Code };
type Load = (address: Code, offset: number) => Code;
type Store = (address: Code, offset: number, value: Code) => Code;

const load =
  (opcode: number): Load =>
  (address, offset) => [...address, opcode, ALIGNMENT, ...leb128(offset)];
const store =
  (opcode: number): Store =>
  (address, offset, value) => [...address, ...value, opcode, ALIGNMENT, ...leb128(offset)];

/** Comparisons, `load8` and `shr` are unsigned. */
export const i32: Record<
  'eqz' | 'eq' | 'ne' | 'lt' | 'gt' | 'clz' | 'add' | 'sub' | 'mul' | 'and' | 'or' | 'shl' | 'shr',
  Instruction
> &
  Constant &
  Record<'load' | 'load8', Load> & { store: Store } = {
  const: value => [0x41, ...signedLeb128(BigInt(value | 0))],
  load: load(0x28),
  load8: load(0x2d),
  store: store(0x36),
  eqz: plain(0x45),
  eq: plain(0x46),
  ne: plain(0x47),
  lt: plain(0x49),
  gt: plain(0x4b),
  clz: plain(0x67),
  add: plain(0x6a),
  sub: plain(0x6b),
  mul: plain(0x6c),
  and: plain(0x71),
  or: plain(0x72),
  shl: plain(0x74),
  shr: plain(0x76),
};

/** `extend` converts an unsigned 32-bit integer. */
export const i64: Record<'eqz' | 'mul' | 'xor' | 'rotl' | 'extend', Instruction> & {
  const(value: bigint): Code;
  load: Load;
  store: Store;
} = {
  const: value => [0x42, ...signedLeb128(BigInt.asIntN(64, value))],
  load: load(0x29),
  store: store(0x37),
  eqz: plain(0x50),
  mul: plain(0x7e),
  xor: plain(0x85),
  rotl: plain(0x89),
  extend: plain(0xad),
};

export const f64: Record<
  'ne' | 'lt' | 'sqrt' | 'add' | 'sub' | 'mul' | 'div' | 'min' | 'max' | 'promote',
  Instruction
> &
  Constant & { load: Load } = {
  const(value) {
    const view = new DataView(new ArrayBuffer(8));
    view.setFloat64(0, value, true);
    return [0x44, ...new Uint8Array(view.buffer)];
  },
  load: load(0x2b),
  ne: plain(0x62),
  lt: plain(0x63),
  sqrt: plain(0x9f),
  add: plain(0xa0),
  sub: plain(0xa1),
  mul: plain(0xa2),
  div: plain(0xa3),
  min: plain(0xa4),
  max: plain(0xa5),
  promote: plain(0xbb),
};

export const v128: {
  load: Load;
  load32Zero: Load;
  xor: Instruction;
  store(address: Code, offset: number, value: Code): Code;
} = {
  load: (address, offset) => simd(0x00, ALIGNMENT, ...leb128(offset))(address),
  load32Zero: (address, offset) => simd(0x5c, ALIGNMENT, ...leb128(offset))(address),
  store: (address, offset, value) => simd(0x0b, ALIGNMENT, ...leb128(offset))(address, value),
  xor: simd(0x51),
};

export const f32x4: Record<'add' | 'sub' | 'mul', Instruction> & { lane(vector: Code, lane: number): Code } = {
  lane: (vector, lane) => simd(0x1f, lane)(vector),
  add: simd(0xe4),
  sub: simd(0xe5),
  mul: simd(0xe6),
};
