/** Keeps the hook in child processes and workers whose NODE_OPTIONS the application replaces, as cross-env does. */

import childProcess from 'node:child_process';
import threads from 'node:worker_threads';
import { envWithHook } from '../environment.ts';

type Options = { readonly env?: NodeJS.ProcessEnv | symbol } | null | undefined;

/** Returns the call's arguments, with the hook added to the `env` of the options object at `position`. */
function withHookInOptions(values: unknown[], position: number): unknown[] {
  const options = values[position] as Options;
  const env = options?.env ?? process.env;
  if (typeof env !== 'object' || envWithHook(env) === env) return values;
  return Object.assign([...values], { [position]: { ...options, env: envWithHook(env) } });
}

export function keepHookInChildren(): void {
  // All asynchronous functions of `node:child_process` end up calling `ChildProcess.prototype.spawn`.
  const prototype = childProcess.ChildProcess.prototype as unknown as { spawn: (options: object) => unknown };
  prototype.spawn = new Proxy(prototype.spawn, {
    apply(spawn, self, [options]: [{ envPairs?: string[] }]) {
      const env = Object.fromEntries((options.envPairs ?? []).map(pair => pair.split(/=(.*)/s, 2) as [string, string]));
      const kept = envWithHook(env);
      if (kept !== env) options.envPairs = Object.entries(kept).map(pair => pair.join('='));
      return Reflect.apply(spawn, self, [options]);
    },
  });
  for (const name of ['spawnSync', 'execFileSync', 'execSync'] as const) {
    const apply = (original: () => unknown, self: unknown, values: unknown[]): unknown => {
      const hasArguments = name !== 'execSync' && (Array.isArray(values[1]) || (values[1] ?? undefined) === undefined);
      return Reflect.apply(original, self, withHookInOptions(values, hasArguments ? 2 : 1));
    };
    Reflect.set(childProcess, name, new Proxy(childProcess[name] as () => unknown, { apply }));
  }
  const Worker: typeof threads.Worker = new Proxy(threads.Worker, {
    construct(Original, values: unknown[], target): object {
      // dqlite-node's own threads run without the hook.
      const isOurs = String(values[0]).startsWith(PACKAGE_URL);
      return Reflect.construct(
        Original,
        isOurs ? values : withHookInOptions(values, 1),
        target === Worker ? Original : target,
      ) as object;
    },
  });
  Reflect.set(threads, 'Worker', Worker);
}

const PACKAGE_URL = new URL('../..', import.meta.url).href;
