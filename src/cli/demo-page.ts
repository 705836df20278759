/** Opens a page in the user's browser. */

import { spawn } from 'node:child_process';

const OPENERS: Readonly<Partial<Record<NodeJS.Platform, readonly string[]>>> = {
  darwin: ['open'],
  win32: ['cmd', '/c', 'start', ''],
};

/** Launches a browser. Returns false, without launching one, if there is no display or this is an SSH session. */
export function openPage(url: string): boolean {
  const { DISPLAY, WAYLAND_DISPLAY, SSH_CONNECTION } = process.env;
  const hasScreen = Boolean(DISPLAY) || Boolean(WAYLAND_DISPLAY);
  const opener = OPENERS[process.platform] ?? (hasScreen ? ['xdg-open'] : undefined);
  if (opener === undefined || Boolean(SSH_CONNECTION)) return false;
  const [program, ...args] = opener;
  const child = spawn(program!, [...args, url], { stdio: 'ignore', detached: true });
  // Ignore a failure: the URL was printed, so the user can open it manually.
  child.on('error', () => {});
  child.unref();
  return true;
}
