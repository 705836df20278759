/** The thread that imports and publishes an application's files. It keeps working while the application's thread is blocked. */

import { Rpc, type ThreadPort } from '../../base/host/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { connect } from '../../client/index.ts';
import { fencingOptions } from '../../client/internal.ts';
import { importFiles } from '../copies/first-start.ts';
import type { FilesOptions } from '../options.ts';
import { ReplicatedFiles } from '../patterns.ts';
import { FileChanged } from '../copies/published-file.ts';
import { FilePublisher, publishFiles, type PublishOptions } from '../copies/publisher.ts';
import { print } from './print.ts';

export interface StartOptions {
  readonly patterns: readonly string[];
  readonly local: readonly string[];
  readonly node: FilesOptions['node'];
  readonly maxAgeMs: number | undefined;
  readonly isSupervised: boolean;
}

export type PublisherOperations = Pick<
  FilePublisher,
  'prepare' | 'exists' | 'sizeOf' | 'below' | 'delete' | 'restore' | 'refresh' | 'refreshFile' | 'refreshAtExit'
>;

export interface PublisherMethods {
  start(start: StartOptions): void;
  /** Rejects with an error whose field `mustStop` is true if the application must not continue. */
  run(operation: keyof PublisherOperations, args: readonly unknown[]): Promise<unknown>;
}

export interface PublisherCallbacks {
  stop(reason: string): void;
}

async function openPublisher(options: PublishOptions, isSupervised: boolean): Promise<FilePublisher> {
  if (isSupervised) return FilePublisher.open(options);
  await importFiles(options);
  return publishFiles(options);
}

function createRunner(
  { patterns, local, node, maxAgeMs, isSupervised }: StartOptions,
  parent: Rpc<PublisherCallbacks>,
): PublisherMethods['run'] {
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
    onChanged: error => parent.send('stop', error.message),
  };
  let publisher: FilePublisher | undefined;
  return async (operation, args) => {
    try {
      publisher ??= await openPublisher(options, isSupervised);
      return await Reflect.apply(publisher[operation], publisher, args);
    } catch (error) {
      const hint = error instanceof DqliteError && error.hint !== undefined ? `: ${error.hint}` : '';
      const isRefusedStart = publisher === undefined && !isSupervised;
      throw Object.assign(new Error(messageOf(error) + hint), {
        mustStop: error instanceof FileChanged || isRefusedStart,
      });
    }
  };
}

export function main(port: ThreadPort): (message: unknown) => void {
  const parent = new Rpc<PublisherCallbacks>(port);
  let run: PublisherMethods['run'];
  return parent.serve<PublisherMethods>({
    start: start => void (run = createRunner(start, parent)),
    run: (...call) => run(...call),
  });
}
