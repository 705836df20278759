/**
 * One test for each assumption about SQLite's build that README.md lists. On a different version, all of them fail until
 * `BUILD` in instance.ts is updated.
 */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { SQLITE_DONE, SQLITE_INTERRUPT, SQLITE_NOMEM, SQLITE_OK, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { ACTION_UPDATE } from '../constants.ts';
import { watchAllocations } from './allocations.ts';
import { hookFts5Deadline, replaceBuiltIn, readWildcards, STATIC_DATA_END } from './built-ins.ts';
import { currentParser, instructionCount } from './compiler-position.ts';
import { hasEndedWithFail } from './conflict-resolution.ts';
import { findCounters, readCounter, writeCounter } from './counters.ts';
import {
  findValueLayout,
  VALUE_BLOB,
  VALUE_FLAGS,
  VALUE_FLOAT,
  VALUE_INTEGER,
  VALUE_NULL,
  VALUE_TEXT,
} from './value-layout.ts';
import { HiddenCollation, HiddenFunction } from './definitions.ts';
import { DigestKernel } from './digest-kernel.ts';
import { WasmInstance } from './instance.ts';
import { wasm, type Pointer } from './wasm.ts';

const OPEN_READWRITE_CREATE = 6;
const PAGE_BYTES = 64 * 1024;
/** The size of the module's own stack, which follows the static data. */
const STACK_BYTES = 512 * 1024;

interface Prepared {
  readonly pointer: Pointer;
  step(): number;
  finalize(): void;
}

/** The module without this project's VFS and functions, with an in-memory database. */
class Build extends WasmInstance {
  readonly #out: Pointer = this.outPointer;
  #db: Pointer = 0;

  get db(): Pointer {
    if (this.#db !== 0) return this.#db;
    const name = this.allocateText(':memory:');
    assert.equal(this.exports.sqlite3_open_v2(name, this.#out, OPEN_READWRITE_CREATE, 0), SQLITE_OK);
    return (this.#db = this.heap.uint32(this.#out));
  }

  readonly prepare = (sql: string): Prepared => {
    const { db, exports } = this;
    const code = exports.sqlite3_prepare_v3(db, this.allocateText(sql), -1, 0, this.#out, 0);
    assert.equal(code, SQLITE_OK, sql);
    const pointer = this.heap.uint32(this.#out);
    return {
      pointer,
      step: () => exports.sqlite3_step(pointer),
      finalize: () => void exports.sqlite3_finalize(pointer),
    };
  };

  /** Runs one statement; returns the last result code. */
  run(sql: string): number {
    const statement = this.prepare(sql);
    let code = statement.step();
    while (code === SQLITE_ROW) code = statement.step();
    statement.finalize();
    return code;
  }

  /** The first value of the first row. */
  integer(sql: string): number {
    const statement = this.prepare(sql);
    assert.equal(statement.step(), SQLITE_ROW, sql);
    const value = Number(this.exports.sqlite3_column_int64(statement.pointer, 0));
    statement.finalize();
    return value;
  }
}

const README = readFileSync(new URL('../../../../../src/core/sqlite/internals/README.md', import.meta.url), 'utf8');

function assumption(number: number, sentence: string, check: (build: Build) => void): void {
  test(`SQLite assumption ${number} holds: ${sentence}`, async () => {
    assert.ok(README.includes(`\n${number}. **${sentence}.**`), 'README.md does not list it');
    try {
      check(new Build());
    } catch (cause) {
      const what = `This build of SQLite breaks assumption ${number} of src/core/sqlite/internals/README.md`;
      throw new Error(`${what}: ${sentence}`, { cause });
    }
  });
}

test('the SQLite build is the exact one that these assumptions were tested against', () => {
  assert.doesNotThrow(() => new WasmInstance());
});

assumption(1, 'pointers are numbers of 32 bits, and 64-bit integers are bigints', ({ exports }) => {
  const pointer = exports.sqlite3_malloc(16);
  assert.ok(
    Number.isInteger(pointer) && pointer > 0,
    'sqlite3_malloc returns no number: the build has 64-bit pointers',
  );
  assert.equal(typeof exports.sqlite3_msize(pointer), 'bigint', 'sqlite3_msize returns no bigint');
});

assumption(2, 'the module exports its table of functions, and entries can be replaced', instance => {
  const table = instance.exports.__indirect_function_table;
  assert.ok(table.length > 0, 'the module does not export its table of functions');
  const place = instance.installCallback(() => 1, 'i(i)');
  const other = instance.installCallback(() => 2, 'i(i)');
  table.set(place, table.get(other));
  assert.equal((table.get(place) as (argument: number) => number)(0), 2, 'an entry of the table cannot be replaced');
});

assumption(3, 'the allocator can be replaced after the module has set up SQLite', build => {
  let isAsked = false;
  let isAllowed = true;
  watchAllocations(build, build.heap, () => {
    isAsked = true;
    return isAllowed;
  });
  assert.equal(build.run('SELECT length(zeroblob(1000000) || 1)'), SQLITE_DONE);
  assert.ok(isAsked, 'SQLite allocates without the functions of sqlite3_mem_methods that were set');
  isAllowed = false;
  assert.equal(
    build.run('SELECT length(zeroblob(1000000) || 1)'),
    SQLITE_NOMEM,
    'an allocation that is refused does not end the statement',
  );
});

assumption(4, 'the stack lies in the heap, grows down and can be moved', build => {
  assert.ok(build.db > 0);
  const top = build.exports.sqlite3_malloc(PAGE_BYTES) + PAGE_BYTES;
  const isTouched = (from: Pointer, to: Pointer): boolean =>
    build.heap.bytes.subarray(from, to).some(byte => byte !== 0xa5);
  build.heap.bytes.fill(0xa5, top - PAGE_BYTES, top);
  build.exports._emscripten_stack_restore(top & ~15);
  assert.equal(build.run('SELECT 1'), SQLITE_DONE);
  assert.ok(
    isTouched(top - 4096, top),
    'SQLite keeps its variables elsewhere than below the stack pointer that was set',
  );
  assert.ok(
    !isTouched(top - PAGE_BYTES, top - PAGE_BYTES + 4096),
    'a simple statement needs more than 60 KiB of stack',
  );
});

assumption(5, 'a connection holds its counters, each of them 64 bits', build => {
  const offsets = findCounters(build.exports, build.heap, build.db);
  const large = 5 * 2 ** 32 + 7;
  writeCounter(build.heap, build.db + offsets.changes, 7);
  writeCounter(build.heap, build.db + offsets.totalChanges, large);
  assert.equal(build.integer('SELECT changes()'), 7, 'changes() reads another place');
  assert.equal(
    build.integer('SELECT total_changes()'),
    large,
    'total_changes() has no 64 bits, or reads another place',
  );
  build.run('CREATE TABLE t (a)');
  build.run('INSERT INTO t VALUES (1), (2)');
  assert.equal(readCounter(build.heap, build.db + offsets.changes), 2, 'SQLite writes changes elsewhere');
  assert.equal(
    readCounter(build.heap, build.db + offsets.totalChanges),
    large + 2,
    'SQLite writes total changes elsewhere',
  );
});

assumption(6, 'the values of a row lie side by side, with the flags that they had since 2004', build => {
  const { exports, heap } = build;
  const layout = findValueLayout(exports, heap, build.prepare);
  build.run('CREATE TABLE t (a, b, c, d, e)');
  build.run("INSERT INTO t VALUES (-5, 2.5, 'text', x'00ff00', NULL), ('', zeroblob(3), 1e300, 9007199254740993, 0)");
  const statement = build.prepare('SELECT a, b, c, d, e FROM t ORDER BY rowid');
  const expected = [
    [VALUE_INTEGER, VALUE_FLOAT, VALUE_TEXT, VALUE_BLOB, VALUE_NULL],
    [VALUE_TEXT, VALUE_BLOB, VALUE_FLOAT, VALUE_INTEGER, VALUE_INTEGER],
  ];
  for (const kinds of expected) {
    assert.equal(statement.step(), SQLITE_ROW);
    const first = exports.sqlite3_column_value(statement.pointer, 0);
    for (const [column, kind] of kinds.entries()) {
      const value = first + column * layout.size;
      const { view } = heap;
      assert.equal(view.getUint16(value + layout.flags, true) & VALUE_FLAGS, kind, `column ${column} has other flags`);
      if (kind === VALUE_INTEGER) {
        const integer = exports.sqlite3_column_int64(statement.pointer, column);
        assert.equal(view.getBigInt64(value + layout.number, true), integer, 'an integer lies elsewhere');
      } else if (kind === VALUE_FLOAT) {
        const double = exports.sqlite3_column_double(statement.pointer, column);
        assert.equal(view.getFloat64(value + layout.number, true), double, 'a double lies elsewhere');
      } else if (kind !== VALUE_NULL) {
        const size = exports.sqlite3_column_bytes(statement.pointer, column);
        assert.equal(view.getUint32(value + layout.length, true), size, 'the size of a text or blob lies elsewhere');
      }
    }
  }
  statement.finalize();
});

assumption(7, 'functions that are built in are described in the static data', build => {
  const end = build.exports.emscripten_stack_get_current() - STACK_BYTES;
  assert.ok(end <= STATIC_DATA_END, `the static data ends at ${end}, above STATIC_DATA_END`);
  const calls: string[] = [];
  const replace = (...names: string[]): void =>
    replaceBuiltIn(build, build.heap, names, original => (context, count, values) => {
      calls.push(names[0]!);
      original(context, count, values);
    });
  replace('like', 'glob');
  replace('json_extract', '->>');
  assert.equal(build.integer(`SELECT 'abc' LIKE 'A%' AND 'abc' GLOB 'a*' AND '[7]' ->> 0 = 7`), 1);
  assert.deepEqual(calls, ['like', 'like', 'json_extract'], 'SQLite does not call what its table of functions names');
});

assumption(8, 'LIKE and GLOB are registered with their wildcards', build => {
  const found: unknown[] = [];
  replaceBuiltIn(build, build.heap, ['like', 'glob'], original => (context, count, values) => {
    found.push(Object.values(readWildcards(build.heap, build.exports.sqlite3_user_data(context))));
    original(context, count, values);
  });
  build.run("SELECT 'a' LIKE 'b', 'a' GLOB 'b'");
  assert.deepEqual(
    found,
    [
      [...Buffer.from('%_\0'), true],
      [...Buffer.from('*?['), false],
    ],
    'struct compareInfo has another layout',
  );
});

assumption(9, 'full-text search offers its functions version 4 of their interface', build => {
  let isAsked = false;
  hookFts5Deadline(build, build.heap, SQLITE_INTERRUPT, () => {
    isAsked = true;
    return false;
  });
  build.run('CREATE VIRTUAL TABLE f USING fts5(a)');
  build.run("INSERT INTO f VALUES (replace(hex(zeroblob(2000)), '00', 'x '))");
  const code = build.run("SELECT snippet(f, 0, '', '', '', 5) FROM f WHERE f MATCH 'x'");
  assert.ok(isAsked, 'snippet() does not ask for matches by xInst, method 9');
  assert.equal(code & 0xff, SQLITE_INTERRUPT, 'snippet() does not report the error of xInst');
});

assumption(10, 'the wrapper of `sqlite3_config` passes its arguments on the stack', build => {
  let isLarge = false;
  watchAllocations(build, build.heap, () => (isLarge = true));
  build.run('CREATE TABLE t (a)');
  isLarge = false;
  build.run('SELECT DISTINCT a FROM t');
  assert.equal(isLarge, false, 'a new page cache still allocates 20 pages at once');
});

assumption(11, 'a function can be linked into the table of built-in functions, and out again', build => {
  const callback = build.installCallback((context: Pointer) => build.exports.sqlite3_result_int(context, 7), 'v(pip)');
  const seven = new HiddenFunction(build, 'seven', 0, callback);
  const count = build.integer('SELECT count(*) FROM pragma_function_list');
  seven.show();
  assert.equal(build.integer('SELECT seven()'), 7);
  seven.hide();
  assert.equal(build.integer('SELECT count(*) FROM pragma_function_list'), count);
});

assumption(12, 'a collation without its callback counts as missing', build => {
  const sql = "SELECT 'a' > 'b' COLLATE fixed";
  const callback = build.installCallback((context: number) => context, 'i(pipip)');
  build.exports.sqlite3_create_collation(build.db, build.allocateText('fixed'), 1, 0, callback);
  const collation = new HiddenCollation(build, build.db, callback, 1);
  assert.notEqual(build.exports.sqlite3_exec(build.db, build.allocateText(sql), 0, 0, 0), SQLITE_OK);
  collation.show();
  assert.equal(build.integer(sql), 1);
});

assumption(13, 'the pre-update hook can find the new row in the registers', build => {
  const kernel = new DigestKernel(build, findValueLayout(build.exports, build.heap, build.prepare));
  build.run('CREATE TABLE plain (id INTEGER PRIMARY KEY, a, b)');
  build.run('CREATE TABLE computed (a, v AS (1), id UNIQUE, b)');
  build.run('CREATE TABLE keyed (a, v AS (1), id PRIMARY KEY, b) WITHOUT ROWID');
  build.run('CREATE VIEW indirect AS SELECT * FROM plain');
  build.run(
    'CREATE TRIGGER i INSTEAD OF INSERT ON indirect BEGIN INSERT INTO plain VALUES (new.id + 2, new.a, new.b); END',
  );
  build.run(
    'CREATE TRIGGER u INSTEAD OF UPDATE ON indirect BEGIN UPDATE plain SET a = new.a, b = new.b WHERE id = old.id + 2; END',
  );
  const tables = ['plain', 'computed', 'keyed', 'indirect'];
  for (const table of tables) build.run(`INSERT INTO ${table} (id, a, b) VALUES (1, 7, 7), (2, 7, 7)`);
  build.exports.sqlite3_preupdate_hook(build.db, kernel.callback, 0);
  const hashOf = (sql: string): string => {
    build.run('BEGIN');
    kernel.reset();
    assert.equal(build.run(sql), SQLITE_DONE, sql);
    build.run('ROLLBACK');
    return kernel.hash;
  };
  const values =
    "NULL 0 0.0 1 -1 1<<40 1.5 -1.5 '' x'' '1' x'31' 'abcdefghi' 'abcdefghj' 'bbcdefghi' zeroblob(3) zeroblob(4)";
  const rows = values.split(' ').flatMap(value => [`${value}, 7`, `7, ${value}`]);
  const writes = tables.flatMap(table =>
    rows.flatMap(row => [
      `INSERT INTO ${table} (id, a, b) VALUES (9, ${row})`,
      `UPDATE ${table} SET (a, b) = (${row}) WHERE id = 1`,
      `UPDATE ${table} SET (a, b) = (${row}) WHERE id = 2`,
    ]),
  );
  writes.push(...['plain', 'keyed'].flatMap(table => [1, 2].map(id => `DELETE FROM ${table} WHERE id = ${id}`)));
  const hashes = writes.map(hashOf);
  assert.equal(new Set(hashes).size, writes.length, 'different changes have the same hash');
  assert.deepEqual(writes.toReversed().map(hashOf), hashes.toReversed(), 'the hash depends on leftover memory');
  assert.equal(
    hashOf('INSERT INTO plain VALUES (1, 0, 5) ON CONFLICT DO UPDATE SET b = excluded.b'),
    hashOf('UPDATE plain SET b = 5 WHERE id = 1'),
  );
});

assumption(14, 'a failed statement remembers its conflict resolution', build => {
  build.run('PRAGMA foreign_keys = ON');
  build.run('CREATE TABLE t (id INTEGER PRIMARY KEY, parent REFERENCES t)');
  build.run('CREATE VIRTUAL TABLE box USING rtree (id, low, high)');
  for (const clause of ['ABORT', 'FAIL', 'ROLLBACK']) {
    for (const rows of ['t VALUES (1, 1), (1, 1)', 't VALUES (1, 7), (1, 1)', 'box VALUES (1, 0, 0), (1, 0, 0)']) {
      const sql = `INSERT OR ${clause} INTO ${rows}`;
      build.run('BEGIN');
      const statement = build.prepare(sql);
      assert.notEqual(statement.step(), SQLITE_DONE);
      const keptRows = build.integer('SELECT (SELECT count(*) FROM t) + (SELECT count(*) FROM box)');
      assert.equal(hasEndedWithFail(build.heap, statement.pointer), keptRows > 0, sql);
      statement.finalize();
      build.run('ROLLBACK');
    }
  }
});

assumption(15, 'the module imports only known system calls', () => {
  const known = `
    chmod faccessat fchmod fchown32 fcntl64 fstat64 ftruncate64 getcwd geteuid32 ioctl lstat64 mkdirat newfstatat openat
    readlinkat rmdir stat64 unlinkat utimensat fd_close fd_fdstat_get fd_read fd_seek fd_sync fd_write _mmap_js _munmap_js
    _localtime_js _tzset_js clock_time_get emscripten_date_now emscripten_get_now environ_get environ_sizes_get
    emscripten_get_heap_max emscripten_resize_heap memory`.split(/\s+/);
  const file = createRequire(import.meta.url).resolve('@sqlite.org/sqlite-wasm/sqlite3.wasm');
  const names = wasm.Module.imports(new wasm.Module(readFileSync(file))).map(({ name }) => name);
  const unknown = names.filter(name => !known.includes(name.replace('__syscall_', '')));
  assert.deepEqual(unknown, [], `unknown imports: ${unknown.join(', ')}`);
});

assumption(16, 'the authorizer can find the position of the compiler', build => {
  const { db, exports, heap } = build;
  build.run('CREATE TABLE t (a)');
  build.run('CREATE TABLE u (a, b, c)');
  build.run(
    'CREATE TRIGGER g AFTER UPDATE ON t BEGIN UPDATE u SET a = 1, b = (SELECT a FROM t); UPDATE u SET c = 1; END',
  );
  const parsers: Pointer[] = [];
  const positions: number[] = [];
  const authorize = (_context: Pointer, action: number): number => {
    if (action !== ACTION_UPDATE) return SQLITE_OK;
    parsers.push(currentParser(heap, db));
    positions.push(instructionCount(heap, parsers.at(-1)!));
    return SQLITE_OK;
  };
  exports.sqlite3_set_authorizer(db, build.installCallback(authorize, 'i(pipppp)'), 0);
  build.run('UPDATE t SET a = 1');
  assert.deepEqual(
    parsers.map(parser => Math.sign(parser - parsers[0]!)),
    [0, -1, -1, -1],
  );
  assert.equal(positions[0], 1, 'a program does not begin with one instruction');
  assert.equal(positions[2], positions[1], 'SQLite generates instructions between the columns of an update');
  assert.ok(positions[3]! > positions[2]!, 'the position does not advance with an update');
});
