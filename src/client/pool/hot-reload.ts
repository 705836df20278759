/**
 * A development server evaluates a module again after each edit, and never closes the client that the old version
 * opened. So in development, a new client for a database makes the previous one release its idle connections. That
 * client still works, because two modules may also have connected on purpose.
 */

import type { ConnectOptions } from '../types.ts';

interface Replaceable {
  releaseIdle(): void;
}

/** Global, because a bundler reloads this package too. */
const LATEST = Symbol.for('dqlite-node.latestClients');

export function replacePrevious({ servers, database }: ConnectOptions, client: Replaceable): void {
  if (process.env['NODE_ENV'] !== 'development') return;
  // A weak reference does not keep the closed clients of many databases.
  const latest = ((globalThis as { [LATEST]?: Map<string, WeakRef<Replaceable>> })[LATEST] ??= new Map());
  const key = JSON.stringify([servers, database]);
  latest.get(key)?.deref()?.releaseIdle();
  latest.set(key, new WeakRef(client));
}
