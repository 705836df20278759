/**
 * Reruns a program in new network, mount and PID namespaces, and in a user namespace unless it runs as root. The processes,
 * network namespaces and bridges that it creates end with it, even after Ctrl-C or `kill -9`.
 */

import { spawn, spawnSync } from 'node:child_process';

/** Set in the process that runs inside the namespaces. */
const INSIDE = 'DQLITE_NODE_INSIDE_NAMESPACES';

/** Whether this process runs in namespaces that `inNamespaces` has made. */
export function isInside(): boolean {
  return process.env[INSIDE] !== undefined;
}

export function unshareArguments(): string[] {
  const users = process.getuid?.() === 0 ? [] : ['--user', '--map-root-user'];
  return [...users, '--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc'];
}

/** Returns why this system cannot create these namespaces, or undefined if it can. */
export function namespacesMissing(): string | undefined {
  if (process.platform !== 'linux') return 'this needs network namespaces, which only Linux has';
  const { error, status, stderr } = spawnSync('unshare', [...unshareArguments(), 'ip', 'link'], { encoding: 'utf8' });
  if (error === undefined && status === 0) return undefined;
  return `this needs network namespaces, and the programs unshare and ip (packages util-linux and iproute2). Run it as root if users may not create namespaces here\n${error?.message ?? stderr.trim()}`;
}

/** Reruns this program inside the namespaces. Resolves with its exit code. */
export async function inNamespaces(environment: Readonly<Record<string, string>>): Promise<number> {
  // `ip netns` keeps its names in /run. They must not be visible outside.
  const shell = ['sh', '-c', 'mount -t tmpfs tmpfs /run && exec "$@"', 'sh'];
  const program = [process.execPath, ...process.argv.slice(1)];
  // The inner process exits when its stdin closes, so it cannot outlive this process.
  const child = spawn('unshare', [...unshareArguments(), ...shell, ...program], {
    stdio: ['pipe', 'inherit', 'inherit'],
    env: { ...process.env, ...environment, [INSIDE]: '1' },
  });
  const ended = new Promise<number>((resolve, reject) => {
    child.once('error', reject);
    child.once('exit', code => resolve(code ?? 1));
  });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => child.stdin.end());
  return ended;
}

/** Calls `interrupted` and exits when the outer process exits or requests a stop. */
export function endWithOutside(interrupted: () => void): void {
  const end = (): void => {
    interrupted();
    process.exit(130);
  };
  process.on('SIGINT', end);
  process.stdin.on('end', end).on('error', end).resume();
}
