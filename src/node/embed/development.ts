/** Starts the development node of a project. */

import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { nodejsHost, readCredentialFile } from '../../base/host/index.ts';
import { errorCodeOf } from '../../base/host/system-text.ts';
import { encodeHex } from '../../base/lib/bytes.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { IdFile } from '../../core/replica/id-file.ts';
import { CLUSTER_KEY, newClusterId } from '../../core/replica/cluster-identity.ts';
import { Node } from '../node.ts';
import type { NodeOptions } from '../options.ts';
import { readTokens } from '../startup/token-file.ts';
import { readRecord, writeRecord } from './development-record.ts';

const FREE_PORT = '127.0.0.1:0';
const TOKEN_BYTES = 32;

/** Returns the file with the token of the default console. */
export const consoleTokenFileOf = (directory: string): string => path.join(directory, 'http.token');

/** Starts the node, with a console unless `options` has an HTTP address, and publishes its address. Rejects like `Node.start`. */
export async function startForDevelopment(options: NodeOptions): Promise<Node> {
  const { directory } = options;
  createIgnoredDirectory(directory);
  const record = readRecord(directory);
  if (record === undefined) await separateFromOriginal(directory);
  const tokenFile = consoleTokenFileOf(directory);
  const tokenText = options.http === undefined && existsSync(tokenFile) ? readCredentialFile(tokenFile) : '';
  const hasTokens = tokenText.trim() !== '';
  const tokens = hasTokens ? readTokens(tokenFile, () => tokenText) : [newToken()];
  const httpAt = (address: string): NodeOptions['http'] => options.http ?? { address, tokens };
  const lastConsole = record?.console ?? FREE_PORT;
  // The directory records the node's address, so only the port that it listens on can change.
  const ifPortIsTaken = (consoleAddress: string) => (error: unknown) => {
    if (!(error instanceof DqliteError) || errorCodeOf(error.cause) !== 'EADDRINUSE') throw error;
    return Node.start({ ...options, bind: FREE_PORT, http: httpAt(consoleAddress) });
  };
  const node = await Node.start({ ...options, http: httpAt(lastConsole) })
    .catch(ifPortIsTaken(lastConsole))
    .catch(ifPortIsTaken(FREE_PORT));
  // Only now, under the directory's lock, because another process may be starting with another token.
  if (options.http === undefined && !hasTokens) writeFileSync(tokenFile, `${tokens[0]}\n`, { mode: 0o600 });
  const running = { address: node.boundAddress, pid: process.pid };
  writeRecord(directory, { running, console: options.http === undefined ? node.httpAddress : undefined });
  return node;
}

function newToken(): string {
  const bytes = new Uint8Array(TOKEN_BYTES);
  nodejsHost().random.fill(bytes);
  return encodeHex(bytes);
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
