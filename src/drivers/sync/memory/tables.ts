/**
 * Virtual tables whose rows come from the application's generators (https://sqlite.org/vtab.html). The offsets in this
 * file follow the layout of SQLite's public structs.
 */

import { isBytes } from '../../../base/lib/bytes.ts';
import { quoteName } from '../../../base/sql/quote.ts';
import { SQLITE_CONSTRAINT, SQLITE_ERROR, SQLITE_OK } from '../../../base/lib/sqlite-codes.ts';
import type { RawValue, VirtualTable, UserModule } from '../connection.ts';
import { Int32Ids } from '../int32-ids.ts';
import type { OnError } from './functions.ts';
import type { WasmInstance, Pointer } from '../../../core/sqlite/index.ts';
import { argumentValue, setResult, withText } from './values.ts';

interface Module extends UserModule {
  readonly onError: OnError;
}

interface Table {
  readonly module: Module;
  readonly definition: VirtualTable;
}

interface Scan {
  readonly table: Table;
  values: readonly (RawValue | undefined)[];
  rows: Iterator<readonly unknown[]> | undefined;
  row: readonly unknown[] | undefined;
  count: number;
}

const VTAB_DIRECTONLY = 3;
/** SQLite's SQLITE_INDEX_CONSTRAINT_* operator codes. */
const CONSTRAINT_EQ = 2;
const CONSTRAINT_LIMIT = 73;
const CONSTRAINT_OFFSET = 74;
/** `sqlite3_vtab` consists of three words. The last one points to an error message. */
const VTAB_STRUCT_BYTES = 12;
const ERROR_MESSAGE_OFFSET = 8;
const CURSOR_STRUCT_BYTES = 4;
/** Higher than the cost of any real scan, so that the query planner avoids running the generator in an inner loop. */
const SCAN_COST = 1e9;

export class VirtualTableRegistry {
  readonly #sqlite: WasmInstance;
  readonly #modules = new Map<number, Module>();
  readonly #tables = new Map<Pointer, Table>();
  readonly #scans = new Map<Pointer, Scan>();
  readonly #ids = new Int32Ids(this.#modules);
  readonly #destroyCallback: Pointer;
  readonly #ordinaryModule: Pointer;
  readonly #eponymousModule: Pointer;

  constructor(sqlite: WasmInstance) {
    this.#sqlite = sqlite;
    this.#destroyCallback = sqlite.installCallback((id: number) => void this.#modules.delete(id), 'v(i)');
    const scanMethod =
      (work: (scan: Scan, ...values: never[]) => void) =>
      (cursor: Pointer, ...values: never[]): number =>
        this.#runCatching(this.#scans.get(cursor)!.table.module, () => work(this.#scans.get(cursor)!, ...values));
    const disconnect = (table: Pointer): number => this.#free(this.#tables, table);
    const methods = {
      xConnect: this.#connect.bind(this),
      xBestIndex: this.#bestIndex.bind(this),
      xDisconnect: disconnect,
      xDestroy: disconnect,
      xOpen: this.#open.bind(this),
      xClose: (cursor: Pointer) => this.#free(this.#scans, cursor),
      xFilter: scanMethod((scan, given: number, _text, _count, values: Pointer) => this.#filter(scan, given, values)),
      xNext: scanMethod(advanceScan),
      xEof: (cursor: Pointer) => Number(this.#scans.get(cursor)!.row === undefined),
      xColumn: scanMethod(this.#column.bind(this)),
      xRowid: scanMethod(({ count }, out: Pointer) => sqlite.heap.view.setBigInt64(out, BigInt(count), true)),
    };
    // A module without xCreate is eponymous. So is one with xCreate == xConnect, but `allocateStruct` makes those pointers differ.
    this.#eponymousModule = sqlite.allocateStruct('sqlite3_module', methods);
    this.#ordinaryModule = sqlite.allocateStruct('sqlite3_module', { ...methods, xCreate: methods.xConnect });
  }

  /** Registers a virtual table module on `db`. Returns SQLite's result code. */
  define(db: Pointer, module: UserModule, onError: OnError): number {
    const { exports: c } = this.#sqlite;
    const id = this.#ids.next();
    this.#modules.set(id, { ...module, onError });
    const methods = module.isEponymous ? this.#eponymousModule : this.#ordinaryModule;
    return withText(this.#sqlite, module.name, name =>
      c.sqlite3_create_module_v2(db, name, methods, id, this.#destroyCallback),
    );
  }

  #allocate(size: number): Pointer {
    return this.#sqlite.allocateBytes(new Uint8Array(size));
  }

  #free(owners: Map<Pointer, unknown>, pointer: Pointer): number {
    owners.delete(pointer);
    this.#sqlite.exports.sqlite3_free(pointer);
    return SQLITE_OK;
  }

  /** Runs `work` and converts an exception to a result code, because exceptions must not unwind through SQLite. */
  #runCatching(module: Module, work: () => void): number {
    try {
      work();
      return SQLITE_OK;
    } catch (error) {
      module.onError(error);
      return SQLITE_ERROR;
    }
  }

  #connect(db: Pointer, id: number, count: number, names: Pointer, out: Pointer): number {
    const { exports: c, heap } = this.#sqlite;
    const module = this.#modules.get(id)!;
    return this.#runCatching(module, () => {
      const texts = Array.from({ length: count }, (_, i) => heap.string(heap.uint32(names + 4 * i))!);
      const definition = module.make(...texts);
      const { columns, parameters } = definition;
      const all = [...parameters.map(name => `${quoteName(name)} HIDDEN`), ...columns.map(quoteName)];
      const code = withText(this.#sqlite, `CREATE TABLE x(${all.join(', ')})`, sql => c.sqlite3_declare_vtab(db, sql));
      if (code !== SQLITE_OK) throw new Error(`SQLite rejected the columns of the virtual table ${module.name}`);
      if (definition.isDirectOnly) c.sqlite3__wasm_vtab_config(db, VTAB_DIRECTONLY);
      const table = this.#allocate(VTAB_STRUCT_BYTES);
      this.#tables.set(table, { module, definition });
      heap.setUint32(out, table);
    });
  }

  /** Selects the constraints that SQLite must pass to the generator: equality constraints on parameters. */
  #bestIndex(pointer: Pointer, index: Pointer): number {
    const { heap } = this.#sqlite;
    const { parameters } = this.#tables.get(pointer)!.definition;
    const given: { readonly parameter: number; readonly usagePointer: Pointer }[] = [];
    for (let i = 0; i < heap.uint32(index); i++) {
      const constraint = heap.uint32(index + 4) + 12 * i;
      const parameter = heap.uint32(constraint);
      const kind = heap.bytes[constraint + 4];
      if (kind === CONSTRAINT_LIMIT || kind === CONSTRAINT_OFFSET || parameter >= parameters.length) continue;
      if (kind !== CONSTRAINT_EQ) {
        const message = `the virtual table parameter "${parameters[parameter]}" supports only equality (=) constraints`;
        this.#sqlite.exports.sqlite3_free(heap.uint32(pointer + ERROR_MESSAGE_OFFSET));
        heap.setUint32(pointer + ERROR_MESSAGE_OFFSET, this.#sqlite.allocateText(message));
        return SQLITE_ERROR;
      }
      // The constraint is not usable in this plan. Reject the plan, or the generator would run without that argument.
      if (heap.bytes[constraint + 5] === 0) return SQLITE_CONSTRAINT;
      given.push({ parameter, usagePointer: heap.uint32(index + 16) + 8 * i });
    }
    let mask = 0;
    let count = 0;
    for (const { parameter, usagePointer: use } of given.sort((a, b) => a.parameter - b.parameter)) {
      if ((mask & (1 << parameter)) !== 0) continue;
      mask |= 1 << parameter;
      heap.setUint32(use, ++count);
      // Set the `omit` flag, so that SQLite does not check the constraint again.
      heap.bytes[use + 4] = 1;
    }
    heap.setUint32(index + 20, mask);
    heap.view.setFloat64(index + 40, SCAN_COST / (count + 1), true);
    heap.view.setBigInt64(index + 48, BigInt(Math.floor(SCAN_COST / (count + 1))), true);
    return SQLITE_OK;
  }

  #open(table: Pointer, out: Pointer): number {
    const cursor = this.#allocate(CURSOR_STRUCT_BYTES);
    this.#scans.set(cursor, {
      table: this.#tables.get(table)!,
      values: [],
      rows: undefined,
      row: undefined,
      count: 0,
    });
    this.#sqlite.heap.setUint32(out, cursor);
    return SQLITE_OK;
  }

  #filter(scan: Scan, given: number, values: Pointer): void {
    const { definition } = scan.table;
    let next = values;
    scan.values = definition.parameters.map((_, i) => {
      if ((given & (1 << i)) === 0) return undefined;
      const value = argumentValue(this.#sqlite, this.#sqlite.heap.uint32(next), definition.bigints);
      next += 4;
      return value;
    });
    scan.count = 0;
    scan.row = undefined;
    // A NULL argument matches no rows, because `= NULL` is never true in SQL.
    if (scan.values.includes(null)) return;
    const copies = scan.values.map(value => (isBytes(value) ? Buffer.from(value) : value));
    scan.rows = definition.rows(...(copies as RawValue[]));
    advanceScan(scan);
  }

  #column({ table, values, row }: Scan, context: Pointer, column: number): void {
    const value = column < values.length ? values[column] : row![column - values.length];
    setResult(this.#sqlite, context, value, `a row of the virtual table "${table.module.name}" contains`);
  }
}

function advanceScan(scan: Scan): void {
  scan.row = undefined;
  const { done, value } = scan.rows!.next();
  if (done !== true) scan.row = value;
  scan.count++;
}
