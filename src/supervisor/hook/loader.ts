/** Makes `require`, `import` and `process.getBuiltinModule` return our replacements for the SQLite drivers. */

import { readFileSync } from 'node:fs';
import Module, { createRequire, type ResolveHookSync } from 'node:module';
import path from 'node:path';
import { betterSqlite3, libsql, nodeSqlite, sqlite3, SQLITE3_EXPORTS, type RealModule } from './drivers.ts';
import type { DatabaseFileManager } from './file-manager.ts';

const SQLITE3_PACKAGES = ['sqlite3', '@louislam/sqlite3', '@vscode/sqlite3'];
const GLOBAL_KEY = 'dqlite-node/register';

interface Loader {
  _load: (
    name: string,
    parent: { readonly filename?: string | null } | null | undefined,
    ...rest: unknown[]
  ) => unknown;
  _extensions: Record<string, (module: Module, file: string, ...rest: unknown[]) => void>;
}

/** Returns a resolve hook that maps the import of a driver to a module that exports its replacement. */
function createResolveHook(exported: Readonly<Record<string, readonly string[]>>): ResolveHookSync {
  return (name, context, next) => {
    if (!Object.hasOwn(exported, name) || ![...context.conditions].includes('import')) return next(name, context);
    const source = `const driver = globalThis[Symbol.for(${JSON.stringify(GLOBAL_KEY)})](...${JSON.stringify([name, context.parentURL])});
      export default driver; export const { ${exported[name]!.join()} } = driver;`;
    return { url: `data:text/javascript,${encodeURIComponent(source)}`, shortCircuit: true };
  };
}

/** Returns the package name if `file` is the main module of a package, or undefined. */
function packageOf(file: string): string | undefined {
  const root = /^(.*?)(?:[/\\]lib)?[/\\](?:index|sqlite3)\.js$/s.exec(file)?.[1];
  if (root === undefined) return undefined;
  try {
    const { name, main = 'index.js' } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as Record<
      string,
      string
    >;
    return [file, file.slice(0, -'.js'.length)].includes(path.resolve(root, main)) ? name : undefined;
  } catch {
    return undefined;
  }
}

function resultOrError<T>(work: () => T): T | Error {
  try {
    return work();
  } catch (error) {
    return error as Error;
  }
}

export function redirectDrivers(manager: DatabaseFileManager, morePackages: readonly string[]): void {
  const exported: Readonly<Record<string, readonly string[]>> = {
    ...Object.fromEntries([...SQLITE3_PACKAGES, ...morePackages].map(name => [name, SQLITE3_EXPORTS])),
    'better-sqlite3': ['SqliteError'],
    'node:sqlite': ['Database', 'Statement', 'DatabaseSync', 'StatementSync', 'Session', 'backup', 'constants'],
  };
  const loader = Module as unknown as Loader;
  const { _load: load } = loader;
  /** The replacement modules, keyed by the real driver's file, because an application can have several versions of a package. */
  const replacements = new Map<string, unknown>();

  function driverFor(name: string, parent: string | null | undefined): unknown {
    const from =
      typeof parent === 'string' && /^file:|^[/\\]|^\w:/.test(parent) ? parent : path.resolve('application.js');
    const file = name === 'node:sqlite' ? name : resultOrError(() => createRequire(from).resolve(name));
    const key = file instanceof Error ? name : file;
    if (!replacements.has(key)) {
      const real = (
        file instanceof Error ? file : resultOrError(() => load.call(Module, file, undefined, false))
      ) as RealModule;
      return createReplacement(name, key, real);
    }
    return replacements.get(key);
  }

  function createReplacement(name: string, key: string, real: RealModule): unknown {
    const make = { 'better-sqlite3': betterSqlite3, 'node:sqlite': nodeSqlite, libsql }[name] ?? sqlite3;
    if (!replacements.has(key)) replacements.set(key, make(manager, real));
    return replacements.get(key);
  }

  // Also detect drivers by file, because the specifier may be an alias, a path, or a hashed link that Next.js creates.
  const evaluate = loader._extensions['.js']!;
  loader._extensions['.js'] = function (this: unknown, module, file, ...rest) {
    const name = manager.unguarded(() => packageOf(file));
    if (name !== 'libsql' && (name === undefined || !Object.hasOwn(exported, name)))
      return evaluate.call(this, module, file, ...rest);
    const failure = resultOrError(() => evaluate.call(this, module, file, ...rest));
    module.exports = createReplacement(name, file, failure instanceof Error ? failure : (module.exports as RealModule));
  };

  Reflect.set(globalThis, Symbol.for(GLOBAL_KEY), driverFor);
  loader._load = function (this: unknown, name, parent, ...rest) {
    return Object.hasOwn(exported, name) ? driverFor(name, parent?.filename) : load.call(this, name, parent, ...rest);
  };
  const builtin = process.getBuiltinModule.bind(process);
  Reflect.set(process, 'getBuiltinModule', (name: string) =>
    name === 'node:sqlite' ? driverFor(name, undefined) : builtin(name),
  );
  Module.registerHooks({ resolve: createResolveHook(exported) });
}
