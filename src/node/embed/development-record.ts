/** How the other processes of a project find its development node. The commands load this file, so it must not import the node. */

import { readFileSync, realpathSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Net } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';

/** The node's address as a member. It listens on another port if this one is taken. */
export const DEVELOPMENT_ADDRESS = '127.0.0.1:9019';
export const DEVELOPMENT_DIRECTORY = '.dqlite';
const RECORD_FILE = 'development.json';

interface DevelopmentRecord {
  /** Where the record was written. A copy of the project has another path. */
  readonly directory: string;
  readonly running?: { readonly address: string; readonly pid: number } | undefined;
  /** The console's latest address. The next start prefers it, so that an open page keeps working. */
  readonly console?: string | undefined;
}

/** Returns the directory's record, unless it is missing or was copied from another directory. */
export function readRecord(directory: string): DevelopmentRecord | undefined {
  try {
    const record = JSON.parse(readFileSync(path.join(directory, RECORD_FILE), 'utf8')) as DevelopmentRecord;
    return record.directory === realpathSync(directory) ? record : undefined;
  } catch {
    return undefined;
  }
}

export function writeRecord(directory: string, fields: Omit<DevelopmentRecord, 'directory'> = {}): void {
  const file = path.join(directory, RECORD_FILE);
  writeFileSync(`${file}.${process.pid}`, JSON.stringify({ ...fields, directory: realpathSync(directory) }));
  renameSync(`${file}.${process.pid}`, file);
}

/** Returns the address of the node that runs in this directory, if any. After its exit, another project may get that port. */
export function runningAddressOf(directory: string): string | undefined {
  const running = readRecord(directory)?.running;
  try {
    return running && process.kill(running.pid, 0) ? running.address : undefined;
  } catch {
    return undefined;
  }
}

/** Call this before the node closes, because its process may keep running. */
export function withdrawAddress(directory: string): void {
  const record = readRecord(directory);
  if (record !== undefined) writeRecord(directory, { console: record.console });
}

export const notRunningError = (
  directory: string,
  hint = "call start() in your framework's startup hook, or at the beginning of your script",
): DqliteError => new DqliteError('CONNECTION', `the development node is not running in ${directory}`, { hint });

/** Returns a network that leads to the directory's node, because the address that a client asks for may belong to another project's. */
export const developmentNet = (net: Net, directory: string, hint?: string): Net => ({
  listen: (address, accept) => net.listen(address, accept),
  flush: () => net.flush(),
  async connect(_address, timeoutMs) {
    const address = runningAddressOf(directory);
    if (address === undefined) throw notRunningError(directory, hint);
    return net.connect(address, timeoutMs);
  },
});
