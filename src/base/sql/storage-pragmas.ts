/**
 * The PRAGMAs that tune a database's file, locks and memory, all of which the server manages. They affect neither the schema
 * nor the rows. The server follows each one's rule, the SQLite drivers emulate them, and the shell and migrations skip them.
 */

/**
 * What the server does with a client's statement:
 *
 *   apply      runs it
 *   cap        runs it with a value of at most the server's limit
 *   ignoreSet  reports the setting, and accepts a new value without applying it
 *   ignore     like `ignoreSet`, but always reports `initial`, because the real setting belongs to the whole thread
 *   rejectSet  reports the setting, and rejects a new value
 *   reject     rejects every use
 */
type ServerRule = 'apply' | 'cap' | 'ignoreSet' | 'ignore' | 'rejectSet' | 'reject';

/** How a PRAGMA behaves in the SQLite drivers. */
export interface EmulatedPragma {
  /** The default value, or undefined if there is none to report. */
  readonly initial?: string | number;
  /** Whether the statement that sets the value also returns it. */
  readonly returnsValue?: true;
  /** Set if the cluster cannot honor this setting. Its value then never changes, as in SQLite when a setting cannot be applied. */
  readonly isFixed?: true;
  /** The column name, if it differs from the PRAGMA's name. */
  readonly column?: string;
  /** Keywords for the values 0, 1, 2 and so on. */
  readonly words?: readonly string[];
}

interface StoragePragma extends EmulatedPragma {
  readonly server: ServerRule;
}

export const STORAGE_PRAGMAS: ReadonlyMap<string, StoragePragma> = new Map<string, StoragePragma>([
  ['checkpoint_fullfsync', { server: 'apply', initial: 0 }],
  ['fullfsync', { server: 'apply', initial: 0 }],
  ['journal_size_limit', { server: 'apply', initial: -1, returnsValue: true }],
  ['threads', { server: 'apply', initial: 0, returnsValue: true }],
  // The Raft log and snapshots keep deleted content.
  ['secure_delete', { server: 'apply', initial: 0, returnsValue: true, isFixed: true }],

  // These could lift the memory limits, or make SQLite use memory that the limits do not cover.
  ['cache_size', { server: 'cap', initial: -16_000 }],
  ['cache_spill', { server: 'ignoreSet', initial: 483 }],
  ['default_cache_size', { server: 'ignoreSet', isFixed: true }],
  ['temp_store', { server: 'ignoreSet', initial: 0, words: ['default', 'file', 'memory'] }],
  ['mmap_size', { server: 'ignore', initial: 0, returnsValue: true }],
  ['hard_heap_limit', { server: 'ignore', initial: 0, returnsValue: true, isFixed: true }],
  ['soft_heap_limit', { server: 'ignore', initial: 0, returnsValue: true, isFixed: true }],

  // C dqlite rejects these too (wire spec section 6.2).
  ['journal_mode', { server: 'rejectSet', initial: 'wal', returnsValue: true }],
  ['page_size', { server: 'rejectSet', initial: 4096, isFixed: true }],
  ['synchronous', { server: 'rejectSet', initial: 2, words: ['off', 'normal', 'full', 'extra'] }],
  ['wal_autocheckpoint', { server: 'rejectSet', initial: 1000, returnsValue: true }],
  ['busy_timeout', { server: 'reject', initial: 5000, returnsValue: true, column: 'timeout' }],
  ['locking_mode', { server: 'reject', initial: 'normal', returnsValue: true, isFixed: true }],
  ['read_uncommitted', { server: 'reject', initial: 0, isFixed: true }],
  ['wal_checkpoint', { server: 'reject' }],

  // These name directories on the server.
  ['data_store_directory', { server: 'reject', isFixed: true }],
  ['temp_store_directory', { server: 'reject', isFixed: true }],
]);
