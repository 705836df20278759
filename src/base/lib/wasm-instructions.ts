/** WebAssembly instructions as nested calls, like the folded text format: `i32.add(get(A), i32.const(4))`. */

import { leb128, type Code } from './wasm-encoding.ts';

export type Instruction = (...operands: Code[]) => Code;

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
const signedLeb128 = (value: number): Code =>
  value >= -64 && value < 64 ? [value & 0x7f] : [(value & 0x7f) | 0x80, ...signedLeb128(value >> 7)];

export const get = (local: number): Code => [0x20, local];
export const set = (local: number, value: Code): Code => [...value, 0x21, local];
export const call = (callee: number, ...values: Code[]): Code => sequence(...values, [0x10, callee]);
export const returnWith: Instruction = plain(0x0f);
export const when = (condition: Code, ...body: Code[]): Code =>
  sequence(condition, [0x04, EMPTY_BLOCK_TYPE], ...body, [END]);
export const loopWhile = (condition: Code, ...body: Code[]): Code =>
  when(condition, [0x03, EMPTY_BLOCK_TYPE], ...body, condition, [0x0d, 0, END]);

type Constant = { const(value: number): Code };
type Load = (address: Code, offset: number) => Code;

/** Comparisons are unsigned. */
export const i32: Record<'eqz' | 'ne' | 'lt' | 'gt' | 'add' | 'and', Instruction> & Constant & { load: Load } = {
  const: value => [0x41, ...signedLeb128(value)],
  load: (address, offset) => [...address, 0x28, ALIGNMENT, ...leb128(offset)],
  eqz: plain(0x45),
  ne: plain(0x47),
  lt: plain(0x49),
  gt: plain(0x4b),
  add: plain(0x6a),
  and: plain(0x71),
};

export const f64: Record<
  'ne' | 'lt' | 'sqrt' | 'add' | 'sub' | 'mul' | 'div' | 'min' | 'max' | 'promote',
  Instruction
> &
  Constant = {
  const(value) {
    const view = new DataView(new ArrayBuffer(8));
    view.setFloat64(0, value, true);
    return [0x44, ...new Uint8Array(view.buffer)];
  },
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
