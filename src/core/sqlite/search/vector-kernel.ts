/** Vector distances in WebAssembly SIMD. The module works on SQLite's memory, and SQLite calls it without entering JavaScript. */

import {
  encodeBody,
  encodeFunctionType,
  encodeImport,
  encodeModule,
  encodeName,
  F64,
  FUNCTION_KIND,
  I32,
  MEMORY_KIND,
  V128,
  type Code,
} from '../../../base/lib/wasm-encoding.ts';
import {
  call,
  f32x4,
  f64,
  get,
  i32,
  loopWhile,
  returnWith,
  sequence,
  set,
  v128,
  when,
} from '../../../base/lib/wasm-instructions.ts';
import { TYPE_BLOB } from '../constants.ts';
import type { WasmInstance } from '../internals/instance.ts';
import { wasm, type Pointer } from '../internals/wasm.ts';
import type { FunctionCallback } from './sql-function.ts';
import { ELEMENT_SIZE, MAX_DIMENSIONS } from './vector-format.ts';

export type Metric = 'cos' | 'l2';

export interface VectorKernel {
  /** Compares two vectors of `size` bytes. Returns NaN if the distance is undefined, or out of range for float32 arithmetic. */
  readonly distance: (a: Pointer, b: Pointer, size: number) => number;
  /** Handles two float32 BLOBs of equal length for which `distance` succeeds, and passes any other call to the fallback. */
  readonly sqlFunction: FunctionCallback;
}

/** Returns undefined if the CPU does not support WebAssembly SIMD. */
export function createKernel(
  { exports, memory }: WasmInstance,
  metric: Metric,
  fallback: FunctionCallback,
): VectorKernel | undefined {
  const bytes = assembleModule(FORMULAS[metric]);
  if (!wasm.validate(bytes)) return undefined;
  return new wasm.Instance(new wasm.Module(bytes), { host: { ...exports, memory, fallback } }).exports as VectorKernel;
}

interface Formula {
  /** The terms to sum over all elements. */
  terms(x: Code, y: Code): Code[];
  result(...sums: Code[]): Code;
}

const FORMULAS: Record<Metric, Formula> = {
  cos: {
    terms: (x, y) => [f32x4.mul(x, y), f32x4.mul(x, x), f32x4.mul(y, y)],
    result(xy, xx, yy) {
      const distance = f64.sub(f64.const(1), f64.div(xy, f64.sqrt(f64.mul(xx, yy))));
      return sequence(requireInRange(xx), requireInRange(yy), f64.min(f64.max(distance, f64.const(0)), f64.const(2)));
    },
  },
  l2: {
    terms: (x, y) => [f32x4.mul(f32x4.sub(x, y), f32x4.sub(x, y))],
    result: squares => sequence(requireInRange(squares), f64.sqrt(squares)),
  },
};

/** Outside this range, a sum of squares may have lost terms to underflow or overflow. */
function requireInRange(sum: Code): Code {
  const isInRange = i32.and(f64.lt(f64.const(1e-30), sum), f64.lt(sum, f64.const(1e38)));
  return when(i32.eqz(isInRange), returnWith(f64.const(NaN)));
}

const BLOCK_SIZE = 16;
/** An iteration reads two blocks into separate sums, so that an addition does not wait for the previous one. */
const STEP_SIZE = 2 * BLOCK_SIZE;

function distanceBody(formula: Formula): Code {
  const [A, B, SIZE, END, STEPS_END, X, Y, FIRST_SUM] = [0, 1, 2, 3, 4, 5, 6, 7];
  const terms = formula.terms(get(X), get(Y));
  const sumOf = (term: number, block: number): number => FIRST_SUM + 2 * term + block;
  const accumulate = (load: typeof v128.load, block: number): Code =>
    sequence(
      set(X, load(get(A), block * BLOCK_SIZE)),
      set(Y, load(get(B), block * BLOCK_SIZE)),
      ...terms.map((term, i) => set(sumOf(i, block), f32x4.add(get(sumOf(i, block)), term))),
    );
  const advance = (size: number): Code =>
    [A, B].flatMap(pointer => set(pointer, i32.add(get(pointer), i32.const(size))));
  const total = (term: number): Code =>
    [0, 1, 2, 3]
      .map(lane => f64.promote(f32x4.lane(f32x4.add(get(sumOf(term, 0)), get(sumOf(term, 1))), lane)))
      .reduce((sum, lane) => f64.add(sum, lane));
  return encodeBody(
    [I32, I32, V128, V128, ...terms.flatMap(() => [V128, V128])],
    sequence(
      set(END, i32.add(get(A), get(SIZE))),
      set(STEPS_END, i32.add(get(A), i32.and(get(SIZE), i32.const(-STEP_SIZE)))),
      loopWhile(i32.lt(get(A), get(STEPS_END)), accumulate(v128.load, 0), accumulate(v128.load, 1), advance(STEP_SIZE)),
      loopWhile(i32.lt(get(A), get(END)), accumulate(v128.load32Zero, 0), advance(ELEMENT_SIZE)),
      formula.result(...terms.map((_, term) => total(term))),
    ),
  );
}

/** The indexes of the functions: the imports in their order, then the module's own. */
const [VALUE_TYPE, VALUE_BYTES, VALUE_BLOB, RESULT_DOUBLE, FALLBACK, DISTANCE, SQL_FUNCTION] = [0, 1, 2, 3, 4, 5, 6];

function sqlFunctionBody(): Code {
  const [CONTEXT, COUNT, VALUES, A, B, SIZE, RESULT] = [0, 1, 2, 3, 4, 5, 6];
  const [first, second] = [i32.load(get(VALUES), 0), i32.load(get(VALUES), 4)];
  const fallBackIf = (condition: Code): Code =>
    when(condition, returnWith(call(FALLBACK, get(CONTEXT), get(COUNT), get(VALUES))));
  return encodeBody(
    [I32, I32, I32, F64],
    sequence(
      fallBackIf(i32.ne(call(VALUE_TYPE, first), i32.const(TYPE_BLOB))),
      fallBackIf(i32.ne(call(VALUE_TYPE, second), i32.const(TYPE_BLOB))),
      set(SIZE, call(VALUE_BYTES, first)),
      fallBackIf(i32.ne(get(SIZE), call(VALUE_BYTES, second))),
      fallBackIf(i32.and(get(SIZE), i32.const(ELEMENT_SIZE - 1))),
      fallBackIf(i32.gt(get(SIZE), i32.const(MAX_DIMENSIONS * ELEMENT_SIZE))),
      set(A, call(VALUE_BLOB, first)),
      set(B, call(VALUE_BLOB, second)),
      fallBackIf(i32.eqz(get(A))),
      fallBackIf(i32.eqz(get(B))),
      set(RESULT, call(DISTANCE, get(A), get(B), get(SIZE))),
      fallBackIf(f64.ne(get(RESULT), get(RESULT))),
      call(RESULT_DOUBLE, get(CONTEXT), get(RESULT)),
    ),
  );
}

function assembleModule(formula: Formula): Uint8Array {
  const [GETTER_TYPE, RESULT_TYPE, SQL_FUNCTION_TYPE, DISTANCE_TYPE] = [0, 1, 2, 3];
  return encodeModule({
    types: [
      encodeFunctionType([I32], [I32]),
      encodeFunctionType([I32, F64], []),
      encodeFunctionType([I32, I32, I32], []),
      encodeFunctionType([I32, I32, I32], [F64]),
    ],
    imports: [
      encodeImport('host', 'sqlite3_value_type', FUNCTION_KIND, GETTER_TYPE),
      encodeImport('host', 'sqlite3_value_bytes', FUNCTION_KIND, GETTER_TYPE),
      encodeImport('host', 'sqlite3_value_blob', FUNCTION_KIND, GETTER_TYPE),
      encodeImport('host', 'sqlite3_result_double', FUNCTION_KIND, RESULT_TYPE),
      encodeImport('host', 'fallback', FUNCTION_KIND, SQL_FUNCTION_TYPE),
      encodeImport('host', 'memory', MEMORY_KIND, 0, 0),
    ],
    functions: [[DISTANCE_TYPE], [SQL_FUNCTION_TYPE]],
    exports: [
      [...encodeName('distance'), FUNCTION_KIND, DISTANCE],
      [...encodeName('sqlFunction'), FUNCTION_KIND, SQL_FUNCTION],
    ],
    bodies: [distanceBody(formula), sqlFunctionBody()],
  });
}
