/** Registers the application's functions, aggregates and virtual tables with SQLite. */

import type { WasmInstance, Pointer } from '../../../core/sqlite/index.ts';
import type { Definition } from '../connection.ts';
import { Functions, type OnError } from './functions.ts';
import { Tables } from './tables.ts';

/** Callbacks are never freed, so all connections of an instance share one set. */
const callbacks = new WeakMap<WasmInstance, { functions?: Functions; tables?: Tables }>();

/** Returns SQLite's result code. */
export function register(sqlite: WasmInstance, db: Pointer, definition: Definition, onError: OnError): number {
  const shared = callbacks.get(sqlite) ?? {};
  callbacks.set(sqlite, shared);
  if ('make' in definition) return (shared.tables ??= new Tables(sqlite)).define(db, definition, onError);
  return (shared.functions ??= new Functions(sqlite)).define(db, definition, onError);
}
