/** Inspects this machine's processes through /proc. If /proc is missing or unreadable, the functions find nothing. */

import { closeSync, openSync, readdirSync, readFileSync, readlinkSync, readSync, statSync } from 'node:fs';
import { SocketAddress } from 'node:net';
import { endianness } from 'node:os';
import path from 'node:path';

/** Returns undefined if `read` throws, as it does when the inspected process has just exited. */
function tryRead<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}

const readTextOrEmpty = (file: string): string => tryRead(() => readFileSync(file, 'utf8')) ?? '';
const listDirectoryOrEmpty = (directory: string): string[] => tryRead(() => readdirSync(directory)) ?? [];

export const otherProcessIds = (): number[] =>
  listDirectoryOrEmpty('/proc')
    .map(Number)
    .filter(pid => pid > 0 && pid !== process.pid);

/** Returns the paths that a process has open. A socket appears as `socket:[inode]`. */
export const openFilesOf = (pid: number): string[] =>
  listDirectoryOrEmpty(`/proc/${pid}/fd`).flatMap(name => tryRead(() => readlinkSync(`/proc/${pid}/fd/${name}`)) ?? []);

export function isNodejsProcess(pid: number): boolean {
  const program = tryRead(() => readlinkSync(`/proc/${pid}/exe`))?.replace(/ \(deleted\)$/, '') ?? '';
  return program === process.execPath || /^node(?:js)?-?\d*$/.test(path.basename(program));
}

/** Returns the `NAME=value` entries that a process was started with. */
export const environmentOf = (pid: number): string[] => readTextOrEmpty(`/proc/${pid}/environ`).split('\0');

/** Returns the processes that were started with this `NAME=value` in their environment, and their descendants. */
export function processesWithVariable(variable: string): number[] {
  const all = otherProcessIds();
  const found = new Set(all.filter(pid => environmentOf(pid).includes(variable)));
  if (found.size === 0) return [];
  const parents = all.map(
    pid => [pid, Number(/\) [^Z] (\d+) [^)]*$/.exec(readTextOrEmpty(`/proc/${pid}/stat`))?.[1])] as const,
  );
  // The loop also visits the processes that it adds.
  for (const ancestor of found) for (const [pid, parent] of parents) if (parent === ancestor) found.add(pid);
  return [...found];
}

/** Returns another process that has one of the files open. The paths must not contain symbolic links. */
export function findProcessWithOpenFile(
  files: readonly string[],
): { readonly file: string; readonly pid: number } | undefined {
  if (files.length === 0) return undefined;
  const wanted = new Set(files);
  for (const pid of otherProcessIds()) {
    const file = openFilesOf(pid).find(one => wanted.has(one));
    if (file !== undefined) return { file, pid };
  }
  // /proc/locks also reveals processes of other users, and processes that opened the file by another path.
  const byId = new Map(files.map(file => [tryRead(() => lockIdOf(file)), file]));
  for (const [, pid, id] of readTextOrEmpty('/proc/locks').matchAll(/ (\d+) (\w+:\w+:\d+) /g)) {
    if (byId.has(id) && Number(pid) !== process.pid) return { file: byId.get(id)!, pid: Number(pid) };
  }
  return undefined;
}

/** Returns a file's device and inode in the notation of /proc/locks. */
function lockIdOf(file: string): string {
  const { dev, ino } = statSync(file, { bigint: true });
  const device = [(dev >> 8n) & 0xfffn, (dev & 0xffn) | ((dev >> 12n) & 0xf_ff00n)];
  return `${device.map(part => part.toString(16).padStart(2, '0')).join(':')}:${ino}`;
}

export interface ListeningSocket {
  /** An IP address. */
  readonly host: string;
  readonly port: number;
  /** The socket's name as `openFilesOf` reports it: `socket:[inode]`. */
  readonly socket: string;
}

/** Returns the listening TCP sockets of this network namespace. */
export const listeningSockets = (): ListeningSocket[] =>
  ['tcp', 'tcp6'].flatMap(name => tryRead(() => parseListeningSockets(name)) ?? []);

function parseListeningSockets(table: string): ListeningSocket[] {
  const descriptor = openSync(`/proc/self/net/${table}`, 'r');
  const buffer = Buffer.alloc(4096);
  let text = '';
  try {
    // Stop after the listening sockets, which come first. A busy server has thousands of connections after them.
    for (let length = 1; length > 0 && !/:\w{4} (?!0A)\w\w /.test(text);) {
      length = readSync(descriptor, buffer);
      text += buffer.toString('latin1', 0, length);
    }
  } finally {
    closeSync(descriptor);
  }
  return Array.from(text.matchAll(/: (\w+):(\w{4}) \S+ 0A(?: +\S+){5} +(\d+) /g), ([, host, port, inode]) => ({
    host: parseHexAddress(host!),
    port: parseInt(port!, 16),
    socket: `socket:[${inode}]`,
  }));
}

function parseHexAddress(hex: string): string {
  const bytes = Buffer.from(hex, 'hex');
  if (endianness() === 'LE') bytes.swap32();
  if (bytes.length === 4) return bytes.join('.');
  const address = bytes.toString('hex').match(/.{4}/g)!.join(':');
  return new SocketAddress({ address, family: 'ipv6' }).address.replace(/^::ffff:(?=\d+\.)/, '');
}
