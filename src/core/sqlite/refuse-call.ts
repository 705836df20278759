/** Reports errors from SQL functions that are implemented in JavaScript. */

import { encodeUtf8 } from '../../base/lib/bytes.ts';
import type { WasmInstance } from './internals/instance.ts';
import type { Pointer } from './internals/wasm.ts';

/** Makes the function call fail with this message. */
export function failCall({ exports, heap }: WasmInstance, context: Pointer, message: string): void {
  const bytes = encodeUtf8(message);
  const pointer = exports.sqlite3_malloc(bytes.length);
  if (pointer === 0) return exports.sqlite3_result_error_nomem(context);
  heap.bytes.set(bytes, pointer);
  exports.sqlite3_result_error(context, pointer, bytes.length);
  exports.sqlite3_free(pointer);
}
