/** The interface of a search function, and helpers for those that are written in JavaScript. */

import { messageOf } from '../../../base/lib/errors.ts';
import { SQLITE_INTERRUPT, SQLITE_NOMEM } from '../../../base/lib/sqlite-codes.ts';
import { TYPE_NULL } from '../constants.ts';
import { SqlError } from '../error.ts';
import type { WasmInstance } from '../internals/instance.ts';
import type { Pointer } from '../internals/wasm.ts';

export interface FunctionHost {
  readonly instance: WasmInstance;
  /** Returns false once the running statement is out of time or canceled. It reads the clock, so call it sparingly. */
  readonly mayContinue: () => boolean;
}

export interface SearchFunction {
  readonly argumentCount: number;
  /** Returns the C function pointer. Called once per SQLite instance, when a statement first needs the function. */
  install(host: FunctionHost): Pointer;
}

/** Receives SQLite's context and the array of pointers to the arguments. An exception fails the statement. */
export type FunctionBody = (host: FunctionHost, context: Pointer, values: Pointer) => void;

export function javaScriptFunction(argumentCount: number, body: FunctionBody): SearchFunction {
  return { argumentCount, install: host => host.instance.installCallback(reportingErrors(host, body), 'v(pip)') };
}

/** The signature with which SQLite calls a function. It must not throw. */
export type FunctionCallback = (context: Pointer, count: number, values: Pointer) => void;

export function reportingErrors(host: FunctionHost, body: FunctionBody): FunctionCallback {
  const { instance } = host;
  return (context, _count, values) => {
    try {
      body(host, context, values);
    } catch (error) {
      if (error instanceof SqlError) instance.exports.sqlite3_result_error_code(context, error.code);
      else instance.failCall(context, messageOf(error));
    }
  };
}

/** Throws if the statement must end. */
export function checkDeadline({ mayContinue }: FunctionHost): void {
  if (!mayContinue()) throw new SqlError(SQLITE_INTERRUPT, 'interrupted');
}

/** Returns an argument as text, or undefined for NULL. */
export function textArgument({ exports, heap }: WasmInstance, values: Pointer, position: number): string | undefined {
  const value = heap.uint32(values + 4 * position);
  if (exports.sqlite3_value_type(value) === TYPE_NULL) return undefined;
  const pointer = exports.sqlite3_value_text(value);
  if (pointer === 0) throw new SqlError(SQLITE_NOMEM, 'out of memory');
  return heap.text(pointer, exports.sqlite3_value_bytes(value));
}

/** Calls `use` with a NUL-terminated copy in SQLite's heap. Throws SqlError if there is no memory. */
export function withHeapCopy<T>(
  { exports, heap }: WasmInstance,
  content: string | Uint8Array,
  use: (pointer: Pointer, size: number) => T,
): T {
  const bytes = typeof content === 'string' ? Buffer.from(content) : content;
  const pointer = exports.sqlite3_malloc(bytes.length + 1);
  if (pointer === 0) throw new SqlError(SQLITE_NOMEM, 'out of memory');
  heap.bytes.set(bytes, pointer);
  heap.bytes[pointer + bytes.length] = 0;
  const result = use(pointer, bytes.length);
  exports.sqlite3_free(pointer);
  return result;
}
