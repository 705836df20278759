/** The thread that imports and publishes an application's files, also while the application is blocked. */

import type { MessagePort } from 'node:worker_threads';
import { connect } from '../../../client/index.ts';
import { fencingOptions } from '../../../client/internal.ts';
import type { ThreadPort } from '../../../base/host/index.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import { importFiles } from '../first-start.ts';
import type { FilesOptions } from '../options.ts';
import { ReplicatedFiles, type ReplicatedFile } from '../patterns.ts';
import { FileChanged } from '../published-file.ts';
import { FilePublisher, publishFiles, type PublishOptions } from '../publisher.ts';
import { print } from './print.ts';

export interface Start {
  readonly patterns: readonly string[];
  readonly local: readonly string[];
  readonly node: FilesOptions['node'];
  readonly maxAgeMs: number | undefined;
  readonly isSupervised: boolean;
  /** Carries calls and their answers. */
  readonly port: MessagePort;
  /** Its only word changes with each answer. */
  readonly signs: Int32Array;
}

export type Call =
  | { readonly method: 'prepare'; readonly one: ReplicatedFile; readonly mayCreate: boolean }
  | { readonly method: 'refresh'; readonly one: ReplicatedFile | undefined }
  | { readonly method: 'size' | 'exists' | 'delete'; readonly one: ReplicatedFile }
  | { readonly method: 'below'; readonly prefix: string }
  | { readonly method: 'restore'; readonly files: readonly ReplicatedFile[] }
  | { readonly method: 'exit' };

export interface Answer {
  readonly exists?: boolean;
  /** Undefined if the database does not exist. */
  readonly bytes?: number | undefined;
  readonly files?: readonly ReplicatedFile[];
  readonly error?: string;
  readonly mustStop?: boolean;
}

async function open(options: PublishOptions, isSupervised: boolean): Promise<FilePublisher> {
  if (isSupervised) return FilePublisher.open(options);
  await importFiles(options);
  return publishFiles(options);
}

async function perform(publisher: FilePublisher, call: Call): Promise<Answer> {
  if (call.method === 'prepare') return { exists: await publisher.prepare(call.one, call.mayCreate) };
  if (call.method === 'exists') return { exists: await publisher.exists(call.one) };
  if (call.method === 'size') return { bytes: await publisher.sizeOf(call.one) };
  if (call.method === 'below') return { files: await publisher.below(call.prefix) };
  if (call.method === 'delete') await publisher.delete(call.one);
  else if (call.method === 'restore') await publisher.restore(call.files);
  else if (call.method === 'exit') await publisher.refreshAtExit();
  else await (call.one === undefined ? publisher.refresh() : publisher.refreshFile(call.one));
  return {};
}

function serve({ patterns, local, node, maxAgeMs, isSupervised, port, signs }: Start, parent: ThreadPort): void {
  const { address, join = [], secret, secretFile, tls } = node;
  const fencing = fencingOptions(process.env);
  const options: PublishOptions = {
    ...{
      files: new ReplicatedFiles(patterns, process.cwd(), local),
      node,
      maxAgeMs,
      report: print,
      epoch: fencing.epoch,
    },
    hasCopies: maxAgeMs !== undefined,
    connect: database => connect({ servers: [address, ...join], database, secret, secretFile, tls, ...fencing }),
    onChanged: error => parent.post(error.message),
  };
  let publisher: FilePublisher | undefined;
  const answer = async (call: Call): Promise<Answer> => {
    try {
      publisher ??= await open(options, isSupervised);
      return await perform(publisher, call);
    } catch (error) {
      const hint = error instanceof DqliteError && error.hint !== undefined ? `: ${error.hint}` : '';
      const isRefusedStart = publisher === undefined && !isSupervised;
      return { error: messageOf(error) + hint, mustStop: error instanceof FileChanged || isRefusedStart };
    }
  };
  const respond = async (call: Call): Promise<void> => {
    port.postMessage(await answer(call));
    Atomics.store(signs, 0, (signs[0]! % 2 ** 30) + 1);
    Atomics.notify(signs, 0);
  };
  port.on('message', (call: Call) => void respond(call));
}

/** The entry point of the thread. */
export function main(parent: ThreadPort): (message: unknown) => void {
  return message => {
    const start = message as Start;
    Atomics.store(start.signs, 0, 1);
    process.once('exit', () => Atomics.store(start.signs, 0, -1));
    serve(start, parent);
  };
}
