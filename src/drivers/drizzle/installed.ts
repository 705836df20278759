/** Looks up the exports of the installed Drizzle by name, because 0.x and 1.0 differ, and a named import of a missing export fails. */

import * as orm from 'drizzle-orm';
import * as core from 'drizzle-orm/sqlite-core';
import * as proxy from 'drizzle-orm/sqlite-proxy';
import { DqliteError } from '../../client/index.ts';

/** The exports of Drizzle 0.45, which this project compiles against. */
export type Drizzle0 = typeof orm & typeof core & typeof proxy;

const EXPORTS: Readonly<Record<string, unknown>> = { ...orm, ...core, ...proxy };

/** The major version. Undefined for versions that this driver does not support. */
export const MAJOR_VERSION: 0 | 1 | undefined = majorVersion();

function majorVersion(): 0 | 1 | undefined {
  // Detect the version by its features: codecs exist since 1.0.0-rc.5, and the query cache since 0.44.
  if ('defineRelations' in EXPORTS) return 'refineSqliteCodecs' in EXPORTS ? 1 : undefined;
  return 'queryWithCache' in core.SQLitePreparedQuery.prototype ? 0 : undefined;
}

/** Stands in for the base classes of the Drizzle version that is not installed. */
function Unsupported(): never {
  throw new DqliteError('UNSUPPORTED', 'dqlite-node/drizzle does not support the installed version of drizzle-orm', {
    hint: 'install drizzle-orm 0.44 or a later 0.x release, or 1.0.0-rc.5 or later',
  });
}

/** Returns Drizzle's exports if version `major` is installed. Otherwise returns stubs that throw when they are used. */
export function drizzleExports<Exports extends object>(major: 0 | 1): Exports {
  return (major === MAJOR_VERSION ? EXPORTS : new Proxy({}, { get: () => Unsupported })) as Exports;
}
