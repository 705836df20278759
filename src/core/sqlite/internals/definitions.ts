/**
 * Makes functions and collations visible to SQLite, and hides them again. SQLite's own way to remove one invalidates all compiled
 * statements, and fails while any is running. The layouts (`FuncDef`, `CollSeq` and `HashElem`) are specific to this SQLite version.
 */

import { assert } from '../../../base/lib/assert.ts';
import { BUILT_IN_FLAGS, FLAGS_OFFSET, FUNCTION_OFFSET, NAME_OFFSET, STATIC_DATA_END } from './built-ins.ts';
import type { Heap } from './heap.ts';
import type { WasmInstance } from './instance.ts';
import type { Pointer } from './wasm.ts';

/** The size of `FuncDef`, and the offset of its link to the next one in a bucket, in words. */
const DEFINITION_WORDS = 10;
const NEXT_IN_BUCKET_OFFSET = 9;
const DETERMINISTIC_AND_DIRECT_ONLY = 0x800 | 0x8_0000;
const BUCKETS = 23;

/** Offsets in `CollSeq` and `HashElem`, in bytes. */
const COLLATION_CONTEXT_OFFSET = 8;
const COLLATION_COMPARE_OFFSET = 12;
const ELEMENT_PREVIOUS_OFFSET = 4;
const ELEMENT_DATA_OFFSET = 8;

const bucketOf = (firstByte: number, length: number): number => (firstByte + length) % BUCKETS;

/** An entry for SQLite's table of built-in functions. SQLite looks there last, so an application's own function wins. */
export class HiddenFunction {
  readonly #heap: Heap;
  readonly #definition: Pointer;
  readonly #bucket: Pointer;

  /** `name` must be in lower-case ASCII. The memory is never freed. */
  constructor({ exports, heap }: WasmInstance, name: string, argumentCount: number, callback: Pointer) {
    const size = 4 * DEFINITION_WORDS + name.length + 1;
    const definition = exports.malloc(size);
    if (definition === 0) throw new RangeError('SQLite is out of memory');
    const text = definition + 4 * DEFINITION_WORDS;
    heap.bytes.fill(0, definition, definition + size).set(Buffer.from(name), text);
    heap.setUint32(definition, argumentCount);
    heap.setUint32(definition + 4 * FLAGS_OFFSET, BUILT_IN_FLAGS | DETERMINISTIC_AND_DIRECT_ONLY);
    heap.setUint32(definition + 4 * FUNCTION_OFFSET, callback);
    heap.setUint32(definition + 4 * NAME_OFFSET, text);
    this.#heap = heap;
    this.#definition = definition;
    this.#bucket = (functionTable ??= findFunctionTable(heap)) + 4 * bucketOf(name.charCodeAt(0), name.length);
  }

  show(): void {
    this.#heap.setUint32(this.#definition + 4 * NEXT_IN_BUCKET_OFFSET, this.#heap.uint32(this.#bucket));
    this.#heap.setUint32(this.#bucket, this.#definition);
  }

  /** Functions must be hidden in the reverse order of `show`. A compiled statement can still call a hidden one. */
  hide(): void {
    this.#heap.setUint32(this.#bucket, this.#heap.uint32(this.#definition + 4 * NEXT_IN_BUCKET_OFFSET));
  }
}

/** All instances have the same static data. */
let functionTable: Pointer | undefined;

/** Finds `sqlite3BuiltinFunctions`: the array in which most elements point to a function that hashes to their position. */
function findFunctionTable(heap: Heap): Pointer {
  const isInBucket = (definition: Pointer, bucket: number): boolean => {
    if (definition >= STATIC_DATA_END) return false;
    if ((heap.uint32(definition + 4 * FLAGS_OFFSET) & BUILT_IN_FLAGS) !== BUILT_IN_FLAGS) return false;
    const name = heap.uint32(definition + 4 * NAME_OFFSET);
    return name < STATIC_DATA_END && bucketOf(heap.bytes[name]!, heap.stringLength(name)) === bucket;
  };
  for (let table = 0; table < STATIC_DATA_END; table += 4) {
    const first = heap.uint32(table);
    if (first === 0 || !isInBucket(first, 0)) continue;
    const buckets = heap.words.subarray(table / 4, table / 4 + BUCKETS);
    if (buckets.filter(isInBucket).length > BUCKETS / 2) return table;
  }
  assert(false, 'the table of built-in functions was not found');
}

/** A collation of one connection. Without its callback, SQLite treats it like one that only the schema mentions. */
export class HiddenCollation {
  readonly #heap: Heap;
  readonly #sequence: Pointer;
  readonly #callback: Pointer;
  readonly #context: number;

  /** Finds and hides the connection's only visible collation with this callback. `context` becomes the callback's first argument. */
  constructor({ exports, heap }: WasmInstance, db: Pointer, callback: Pointer, context: number) {
    this.#heap = heap;
    this.#sequence = findCollation(heap, db, Number(exports.sqlite3_msize(db)), callback);
    this.#callback = callback;
    this.#context = context;
    this.hide();
  }

  /** The collation must be visible whenever a statement that uses it runs. */
  show(): void {
    this.#heap.setUint32(this.#sequence + COLLATION_CONTEXT_OFFSET, this.#context);
    this.#heap.setUint32(this.#sequence + COLLATION_COMPARE_OFFSET, this.#callback);
  }

  hide(): void {
    this.#heap.setUint32(this.#sequence + COLLATION_COMPARE_OFFSET, 0);
  }
}

/** Tries each word of the connection as the head of a doubly linked list of hash elements, whose key is their data's name. */
function findCollation(heap: Heap, db: Pointer, size: number, callback: Pointer): Pointer {
  for (let field = db; field < db + size; field += 4) {
    let previous = 0;
    for (let element = heap.uint32(field); element !== 0; element = heap.uint32(element)) {
      const data = heap.uint32(element + ELEMENT_DATA_OFFSET);
      const isNamed = heap.uint32(element + ELEMENT_DATA_OFFSET + 4) === heap.uint32(data);
      if (!isNamed || heap.uint32(element + ELEMENT_PREVIOUS_OFFSET) !== previous) break;
      if (heap.uint32(data + COLLATION_COMPARE_OFFSET) === callback) return data;
      previous = element;
    }
  }
  assert(false, 'a collation was not found in its connection');
}
