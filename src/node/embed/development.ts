/** The development node of a project, and how the project's other processes find it. */

import { mkdirSync, readFileSync, realpathSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { nodejsHost, type Net } from '../../base/host/index.ts';
import { errorCodeOf } from '../../base/host/system-text.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { IdFile } from '../../core/replica/id-file.ts';
import { CLUSTER_KEY, newClusterId } from '../../core/replica/cluster-identity.ts';
import { Node } from '../node.ts';
import type { NodeOptions } from '../options.ts';

const RECORD_FILE = 'development.json';

interface DevelopmentRecord {
  /** Where the record was written. A copy of the project has another path. */
  readonly directory: string;
  readonly running?: { readonly address: string; readonly pid: number };
}

/** Returns the directory's record, unless it is missing or was copied from another directory. */
function readRecord(directory: string): DevelopmentRecord | undefined {
  try {
    const record = JSON.parse(readFileSync(path.join(directory, RECORD_FILE), 'utf8')) as DevelopmentRecord;
    return record.directory === realpathSync(directory) ? record : undefined;
  } catch {
    return undefined;
  }
}

function writeRecord(directory: string, running?: DevelopmentRecord['running']): void {
  const file = path.join(directory, RECORD_FILE);
  writeFileSync(`${file}.${process.pid}`, JSON.stringify({ directory: realpathSync(directory), running }));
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

export const notRunningError = (directory: string): DqliteError =>
  new DqliteError('CONNECTION', `the development node is not running in ${directory}`, {
    hint: "call start() in your framework's startup hook, or at the beginning of your script",
  });

/** Returns a network that leads to the directory's node, because the address that a client asks for may belong to another project's. */
export const developmentNet = (net: Net, directory: string): Net => ({
  listen: (address, accept) => net.listen(address, accept),
  flush: () => net.flush(),
  async connect(_address, timeoutMs) {
    const address = runningAddressOf(directory);
    if (address === undefined) throw notRunningError(directory);
    return net.connect(address, timeoutMs);
  },
});

/** Call this before the node closes, because its process may keep running. */
export function withdrawAddress(directory: string): void {
  if (readRecord(directory) !== undefined) writeRecord(directory);
}

/** Starts the node, and publishes its address in the directory. Rejects like `Node.start`. */
export async function startForDevelopment(options: NodeOptions): Promise<Node> {
  const { directory } = options;
  createIgnoredDirectory(directory);
  if (readRecord(directory) === undefined) await separateFromOriginal(directory);
  const node = await Node.start(options).catch((error: unknown) => {
    if (!(error instanceof DqliteError) || errorCodeOf(error.cause) !== 'EADDRINUSE') throw error;
    // The directory records the node's address, so only the port that it listens on can change.
    return Node.start({ ...options, bind: '127.0.0.1:0' });
  });
  writeRecord(directory, { address: node.boundAddress, pid: process.pid });
  return node;
}

/** Gives a copied directory its own cluster id, so that the clients of one project reject the node of the other. */
async function separateFromOriginal(directory: string): Promise<void> {
  const { files, random } = nodejsHost();
  const idFile = await IdFile.open(files, directory);
  if (idFile.self !== undefined) await idFile.write(idFile.self, { [CLUSTER_KEY]: newClusterId(random) });
  writeRecord(directory);
}

function createIgnoredDirectory(directory: string): void {
  try {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    writeFileSync(path.join(directory, '.gitignore'), '*\n', { flag: 'wx' });
  } catch (cause) {
    if (errorCodeOf(cause) === 'EEXIST') return;
    const hint = 'start the development server in a writable directory';
    throw new DqliteError('IO', `cannot create ${directory}: ${messageOf(cause)}`, { cause, hint });
  }
}
