/**
 * A pre-update hook in WebAssembly that hashes each changed row. It reads the new values in the statement's registers, because
 * `sqlite3_preupdate_new` copies them, which doubles the CPU time of a bulk UPDATE.
 */

import {
  encodeBody,
  encodeFunctionType,
  encodeImport,
  encodeModule,
  encodeName,
  FUNCTION_KIND,
  I32,
  I64,
  MEMORY_KIND,
  type Code,
} from '../../../base/lib/wasm-encoding.ts';
import {
  andThen,
  call,
  get,
  i32,
  i64,
  ifElse,
  loopWhile,
  returnWith,
  sequence,
  set,
  when,
} from '../../../base/lib/wasm-instructions.ts';
import { ACTION_DELETE, ACTION_INSERT, ACTION_UPDATE } from '../constants.ts';
import type { Heap } from './heap.ts';
import type { WasmInstance } from './instance.ts';
import { VALUE_FLOAT, VALUE_INTEGER, VALUE_NULL, VALUE_TEXT, type ValueLayout } from './value-layout.ts';
import { wasm, type Pointer } from './wasm.ts';

/** Offsets in the kernel's memory. `table` points to the name of the previous row's table, and `value` receives SQLite's results. */
const STATE = { hash: 0, table: 8, skipsDirectDeletes: 12, value: 16, size: 20 };
/** The value of `skipsDirectDeletes` before the first direct delete. */
const UNDECIDED = 2;

/** The offsets of `sqlite3.pPreUpdate`, `PreUpdate.v`, `PreUpdate.pCsr`, `PreUpdate.iNewReg`, `Vdbe.aMem` and `VdbeCursor.nField`. */
const OFFSET = { change: 292, statement: 0, cursor: 4, newRegister: 28, registers: 88, storedColumns: 52 };
/** The flags of a REAL that is held as an integer, and of a blob whose trailing zeros are only counted. */
const VALUE_INTEGRAL_FLOAT = 0x20;
const VALUE_ZERO_BLOB = 0x400;

interface DigestFunctions {
  readonly hook: (context: 0, db: Pointer, action: number, schema: 0, table: Pointer, from: bigint, to: bigint) => void;
  /** Adds values that lie side by side. */
  readonly addValues: (first: Pointer, count: number) => void;
}

/** Computes one hash at a time. */
export class DigestKernel {
  readonly functions: DigestFunctions;
  /** The C function pointer of the hook. */
  readonly callback: Pointer;
  readonly #heap: Heap;
  readonly #state: Pointer;
  #skipsDirectDeletes: (() => boolean) | undefined = undefined;

  constructor(instance: WasmInstance, layout: ValueLayout) {
    const { exports, heap, memory } = instance;
    this.#heap = heap;
    this.#state = exports.malloc(STATE.size);
    if (this.#state === 0) throw new RangeError('SQLite is out of memory');
    const module = new wasm.Module(assembleModule(i32.const(this.#state), layout));
    const decideSkip = (): number => Number(this.#skipsDirectDeletes?.() === true);
    this.functions = new wasm.Instance(module, { host: { ...exports, memory, decideSkip } }).exports as DigestFunctions;
    this.callback = instance.installFunction(this.functions.hook);
  }

  /** Starts a new hash. `skipsDirectDeletes` is called once, for the first deleted row that no trigger or foreign key has caused. */
  reset(skipsDirectDeletes?: () => boolean): void {
    this.#skipsDirectDeletes = skipsDirectDeletes;
    this.#heap.view.setBigUint64(this.#state + STATE.hash, MULTIPLIER, true);
    this.#heap.setUint32(this.#state + STATE.table, 0);
    this.#heap.setUint32(this.#state + STATE.skipsDirectDeletes, UNDECIDED);
  }

  get hash(): string {
    const hash = this.#state + STATE.hash;
    return `${this.#heap.uint32(hash)} ${this.#heap.uint32(hash + 4)}`;
  }
}

/** The indexes of the functions: the imports in their order, then the module's own. */
const [DEPTH, COLUMN_COUNT, OLD_VALUE, DECIDE_SKIP, ADD_VALUES, HOOK] = [0, 1, 2, 3, 4, 5];

/** 2^64 divided by the golden ratio. It is odd, so a multiplication loses no bits. */
const MULTIPLIER = 0x9e37_79b9_7f4a_7c15n;
const WORD_SIZE = 8;

const is = (local: number, value: number): Code => i32.eq(get(local), i32.const(value));
const increase = (local: number, amount: number): Code => set(local, i32.add(get(local), i32.const(amount)));
const scramble = (word: Code): Code => i64.rotl(i64.mul(word, i64.const(MULTIPLIER)), i64.const(31n));

/** Adds a 64-bit word to the hash in a local variable. The step is reversible, so inputs that differ in one word never collide. */
const addWord = (hash: number, word: Code): Code => set(hash, scramble(i64.xor(get(hash), scramble(word))));

function addValuesBody(state: Code, layout: ValueLayout): Code {
  const [VALUE, COUNT, FLAGS, DATA, SIZE, REST, HASH] = [0, 1, 2, 3, 4, 5, 6];
  const flags = (mask: number): Code => i32.and(get(FLAGS), i32.const(mask));
  const add32 = (word: Code): Code => addWord(HASH, i64.extend(word));
  const numberFlags = flags(VALUE_INTEGER | VALUE_FLOAT | VALUE_INTEGRAL_FLOAT);
  const addNumber = sequence(add32(numberFlags), addWord(HASH, i64.load(get(VALUE), layout.number)));
  const addBytes = sequence(
    set(DATA, i32.load(get(VALUE), layout.pointer)),
    set(SIZE, i32.load(get(VALUE), layout.length)),
    add32(flags(VALUE_TEXT | VALUE_ZERO_BLOB)),
    add32(get(SIZE)),
    when(flags(VALUE_ZERO_BLOB), add32(i32.load(get(VALUE), layout.number))),
    loopWhile(
      i32.gt(get(SIZE), i32.const(WORD_SIZE - 1)),
      addWord(HASH, i64.load(get(DATA), 0)),
      increase(DATA, WORD_SIZE),
      increase(SIZE, -WORD_SIZE),
    ),
    set(REST, i64.const(0n)),
    loopWhile(
      get(SIZE),
      set(REST, i64.xor(i64.rotl(get(REST), i64.const(8n)), i64.extend(i32.load8(get(DATA), 0)))),
      increase(DATA, 1),
      increase(SIZE, -1),
    ),
    addWord(HASH, get(REST)),
  );
  return encodeBody(
    [I32, I32, I32, I64, I64],
    sequence(
      set(HASH, i64.load(state, STATE.hash)),
      loopWhile(
        get(COUNT),
        set(FLAGS, i32.load(get(VALUE), layout.flags)),
        // A value can have several type flags. They have this precedence when SQLite stores it.
        ifElse(flags(VALUE_NULL), add32(i32.const(VALUE_NULL)), ifElse(numberFlags, addNumber, addBytes)),
        increase(VALUE, layout.size),
        increase(COUNT, -1),
      ),
      i64.store(state, STATE.hash, get(HASH)),
    ),
  );
}

function hookBody(state: Code, layout: ValueLayout): Code {
  const [DB, ACTION, TABLE, OLD_ROWID, NEW_ROWID, COUNT, HASH] = [1, 2, 4, 5, 6, 7, 8];
  const letter = i32.load8(get(TABLE), 0);
  const addKey = sequence(
    set(HASH, i64.load(state, STATE.hash)),
    addWord(HASH, i64.extend(get(ACTION))),
    addWord(HASH, get(OLD_ROWID)),
    addWord(HASH, get(NEW_ROWID)),
    when(
      i32.ne(get(TABLE), i32.load(state, STATE.table)),
      i32.store(state, STATE.table, get(TABLE)),
      loopWhile(letter, addWord(HASH, i64.extend(letter)), increase(TABLE, 1)),
    ),
    i64.store(state, STATE.hash, get(HASH)),
  );
  const addOldValues = sequence(
    set(COUNT, call(COLUMN_COUNT, get(DB))),
    loopWhile(
      get(COUNT),
      increase(COUNT, -1),
      // A virtual generated column has no value.
      when(
        i32.eqz(call(OLD_VALUE, get(DB), get(COUNT), i32.add(state, i32.const(STATE.value)))),
        call(ADD_VALUES, i32.load(state, STATE.value), i32.const(1)),
      ),
    ),
  );
  // For an INSERT, this register has the encoded row. For an UPDATE, the stored columns follow it.
  const change = i32.load(get(DB), OFFSET.change);
  const registers = i32.load(i32.load(change, OFFSET.statement), OFFSET.registers);
  const register = i32.add(registers, i32.mul(i32.load(change, OFFSET.newRegister), i32.const(layout.size)));
  const storedColumns = i32.and(i32.load(i32.load(change, OFFSET.cursor), OFFSET.storedColumns), i32.const(0xffff));
  const addUpdatedValues = sequence(
    set(COUNT, call(COLUMN_COUNT, get(DB))),
    when(i32.lt(storedColumns, get(COUNT)), set(COUNT, storedColumns)),
    call(ADD_VALUES, i32.add(register, i32.const(layout.size)), get(COUNT)),
  );
  const skips = i32.load(state, STATE.skipsDirectDeletes);
  const skipDirectDelete = when(
    andThen(andThen(is(ACTION, ACTION_DELETE), skips), i32.eqz(call(DEPTH, get(DB)))),
    when(i32.eq(skips, i32.const(UNDECIDED)), i32.store(state, STATE.skipsDirectDeletes, call(DECIDE_SKIP))),
    when(skips, returnWith()),
  );
  return encodeBody(
    [I32, I64],
    sequence(
      skipDirectDelete,
      addKey,
      when(is(ACTION, ACTION_INSERT), returnWith(call(ADD_VALUES, register, i32.const(1)))),
      // In a table without rowids, only the old values identify the row.
      when(i64.eqz(get(OLD_ROWID)), addOldValues),
      when(is(ACTION, ACTION_UPDATE), addUpdatedValues),
    ),
  );
}

function assembleModule(state: Code, layout: ValueLayout): Uint8Array {
  const [GETTER_TYPE, COLUMN_TYPE, ADD_TYPE, HOOK_TYPE, DECISION_TYPE] = [0, 1, 2, 3, 4];
  return encodeModule({
    types: [
      encodeFunctionType([I32], [I32]),
      encodeFunctionType([I32, I32, I32], [I32]),
      encodeFunctionType([I32, I32], []),
      encodeFunctionType([I32, I32, I32, I32, I32, I64, I64], []),
      encodeFunctionType([], [I32]),
    ],
    imports: [
      encodeImport('host', 'sqlite3_preupdate_depth', FUNCTION_KIND, GETTER_TYPE),
      encodeImport('host', 'sqlite3_preupdate_count', FUNCTION_KIND, GETTER_TYPE),
      encodeImport('host', 'sqlite3_preupdate_old', FUNCTION_KIND, COLUMN_TYPE),
      encodeImport('host', 'decideSkip', FUNCTION_KIND, DECISION_TYPE),
      encodeImport('host', 'memory', MEMORY_KIND, 0, 0),
    ],
    functions: [[ADD_TYPE], [HOOK_TYPE]],
    exports: [
      [...encodeName('addValues'), FUNCTION_KIND, ADD_VALUES],
      [...encodeName('hook'), FUNCTION_KIND, HOOK],
    ],
    bodies: [addValuesBody(state, layout), hookBody(state, layout)],
  });
}
