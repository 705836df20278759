/** libSQL's functions for float32 vectors. An undefined distance is an error, because NULL would sort before every match. */

import { SQLITE_NOMEM } from '../../../base/lib/sqlite-codes.ts';
import { TRANSIENT, TYPE_BLOB, TYPE_NULL, TYPE_TEXT } from '../constants.ts';
import { SqlError } from '../error.ts';
import type { Heap } from '../internals/heap.ts';
import type { WasmInstance } from '../internals/instance.ts';
import type { Pointer } from '../internals/wasm.ts';
import {
  checkDeadline,
  javaScriptFunction,
  reportingErrors,
  textArgument,
  withHeapCopy,
  type FunctionHost,
  type SearchFunction,
} from './sql-function.ts';
import { checkFinite, checkTextSize, ELEMENT_SIZE, elementsSize, formatVector, parseVector } from './vector-format.ts';
import { createKernel, type Metric, type VectorKernel } from './vector-kernel.ts';

/** The elements of a vector in SQLite's heap. They may be unaligned. */
interface HeapVector {
  readonly pointer: Pointer;
  readonly size: number;
}

/** From this many bytes, JavaScript checks the time limit before it works on a vector. */
const LARGE_VECTOR_SIZE = 256;

export const vectorFunction: SearchFunction = javaScriptFunction(1, (host, context, values) => {
  const elements = elementsArgument(host, values, 0);
  if (elements === undefined) return;
  checkFinite(elements);
  withHeapCopy(host.instance, new Uint8Array(elements.buffer), (pointer, size) =>
    host.instance.exports.sqlite3_result_blob(context, pointer, size, TRANSIENT),
  );
});

export const extractFunction: SearchFunction = javaScriptFunction(1, (host, context, values) => {
  const elements = elementsArgument(host, values, 0);
  if (elements === undefined) return;
  withHeapCopy(host.instance, formatVector(elements), (pointer, size) =>
    host.instance.exports.sqlite3_result_text(context, pointer, size, TRANSIENT),
  );
});

export function distanceFunction(metric: Metric): SearchFunction {
  const install = (host: FunctionHost): Pointer => {
    const { instance } = host;
    const free = instance.installFunction(instance.exports.sqlite3_free);
    const fallback = reportingErrors(host, (_, context, values) => {
      const a = distanceArgument(host, context, values, 0, free);
      const b = distanceArgument(host, context, values, 1, free);
      if (a.size !== b.size)
        throw new Error(
          `vectors must have the same length, but have ${a.size / ELEMENT_SIZE} and ${b.size / ELEMENT_SIZE} dimensions: length(embedding) / 4 shows those of a row`,
        );
      let distance = kernel?.distance(a.pointer, b.pointer, a.size) ?? NaN;
      if (Number.isNaN(distance)) {
        if (a.size >= LARGE_VECTOR_SIZE) checkDeadline(host);
        distance = float64Distance(metric, copyElements(instance.heap, a), copyElements(instance.heap, b));
      }
      instance.exports.sqlite3_result_double(context, distance);
    });
    const kernel: VectorKernel | undefined = createKernel(instance, metric, fallback);
    return kernel === undefined
      ? instance.installCallback(fallback, 'v(pip)')
      : instance.installFunction(kernel.sqlFunction);
  };
  return { argumentCount: 2, install };
}

function float64Distance(metric: Metric, a: Float32Array, b: Float32Array): number {
  checkFinite(a);
  checkFinite(b);
  let [xy, xx, yy, squares] = [0, 0, 0, 0];
  for (let i = 0; i < a.length; i++) {
    const x = a[i]!;
    const y = b[i]!;
    xy += x * y;
    xx += x * x;
    yy += y * y;
    squares += (x - y) * (x - y);
  }
  if (metric === 'l2') return Math.sqrt(squares);
  if (xx === 0 || yy === 0)
    throw new Error(
      `argument ${xx === 0 ? 1 : 2} is a zero vector, which has no cosine distance: if it is a column, skip such rows, as in WHERE embedding != zeroblob(length(embedding))`,
    );
  return Math.min(Math.max(1 - xy / Math.sqrt(xx * yy), 0), 2);
}

/** Parsed text is stored after its size as SQLite's auxiliary data, so a constant is parsed once per execution. */
function distanceArgument(
  host: FunctionHost,
  context: Pointer,
  values: Pointer,
  position: number,
  free: Pointer,
): HeapVector {
  const { exports, heap } = host.instance;
  const value = heap.uint32(values + 4 * position);
  if (exports.sqlite3_value_type(value) === TYPE_BLOB) return blobVector(host.instance, value);
  let parsed = exports.sqlite3_get_auxdata(context, position);
  if (parsed === 0) {
    const elements = elementsArgument(host, values, position);
    if (elements === undefined)
      throw new Error(
        `argument ${position + 1} of a vector distance is NULL: if it is a column, skip rows without a vector, as in WHERE embedding IS NOT NULL`,
      );
    exports.sqlite3_set_auxdata(context, position, exports.sqlite3_malloc(4 + elements.byteLength), free);
    parsed = exports.sqlite3_get_auxdata(context, position);
    if (parsed === 0) throw new SqlError(SQLITE_NOMEM, 'out of memory');
    heap.setUint32(parsed, elements.byteLength);
    heap.bytes.set(new Uint8Array(elements.buffer), parsed + 4);
  }
  return { pointer: parsed + 4, size: heap.uint32(parsed) };
}

/** Returns a copy of an argument's elements, or undefined for NULL. */
function elementsArgument(host: FunctionHost, values: Pointer, position: number): Float32Array | undefined {
  const { instance } = host;
  const value = instance.heap.uint32(values + 4 * position);
  const type = instance.exports.sqlite3_value_type(value);
  if (type === TYPE_NULL) return undefined;
  if (type !== TYPE_BLOB && type !== TYPE_TEXT)
    throw new Error("a number is not a vector: expected a float32 BLOB, or text such as '[1, 2.5]'");
  const size = instance.exports.sqlite3_value_bytes(value);
  if (size >= LARGE_VECTOR_SIZE) checkDeadline(host);
  if (type === TYPE_BLOB) return copyElements(instance.heap, blobVector(instance, value));
  checkTextSize(size);
  return parseVector(textArgument(instance, values, position)!);
}

function blobVector({ exports, heap }: WasmInstance, value: Pointer): HeapVector {
  const size = exports.sqlite3_value_bytes(value);
  const pointer = exports.sqlite3_value_blob(value);
  if (pointer === 0 && size > 0) throw new SqlError(SQLITE_NOMEM, 'out of memory');
  return { pointer, size: size === 0 ? 0 : elementsSize(size, heap.bytes[pointer + size - 1]!) };
}

function copyElements(heap: Heap, { pointer, size }: HeapVector): Float32Array {
  return new Float32Array(heap.bytes.slice(pointer, pointer + size).buffer);
}
