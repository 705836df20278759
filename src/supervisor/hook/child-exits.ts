/** Notifies the hook of a child process exit before the application sees it: the child may have written to a replicated path. */

import childProcess from 'node:child_process';

export function onChildExit(listener: () => void): void {
  const { prototype } = childProcess.ChildProcess;
  const emit = Reflect.get(prototype, 'emit') as (...values: unknown[]) => boolean;
  Reflect.set(prototype, 'emit', function (this: object, ...values: unknown[]) {
    if (values[0] === 'exit') listener();
    return emit.apply(this, values);
  });
  const apply = (original: () => unknown, self: unknown, values: unknown[]): unknown => {
    try {
      return Reflect.apply(original, self, values);
    } finally {
      listener();
    }
  };
  for (const name of ['spawnSync', 'execFileSync', 'execSync'] as const)
    Reflect.set(childProcess, name, new Proxy(childProcess[name] as () => unknown, { apply }));
}
