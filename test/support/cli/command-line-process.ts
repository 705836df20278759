/**
 * The program behind `CommandLine`. It runs commands sequentially, each as if in a separate process. Requests and responses are
 * lines of JSON.
 */

import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { setImmediate } from 'node:timers/promises';
import { runCommandLine } from '../../../src/cli/commands.ts';
import type { CommandRequest } from './command-line.ts';
import type { Finished } from '../child.ts';

const END_MS = 5000;

/** Captures writes to a stream. The returned function returns the text so far. */
function capture(stream: NodeJS.WriteStream): () => string {
  const pieces: Buffer[] = [];
  const write = (piece: string | Uint8Array, ...rest: unknown[]): boolean => {
    pieces.push(Buffer.from(piece as Uint8Array));
    const done = rest.at(-1);
    if (typeof done === 'function') process.nextTick(done);
    return true;
  };
  stream.write = write;
  return () => Buffer.concat(pieces).toString();
}

/** Returns the resources that would keep a process from exiting. */
function openResources(): string[] {
  return process.getActiveResourcesInfo().filter(name => name !== 'Immediate');
}

async function play({ args, cwd, input, env }: CommandRequest): Promise<Finished> {
  process.chdir(cwd);
  process.exitCode = undefined;
  const stdin = Readable.from(input === '' ? [] : [Buffer.from(input)]);
  Object.defineProperty(process, 'stdin', { value: stdin, configurable: true });
  const stdout = capture(process.stdout);
  const stderr = capture(process.stderr);
  const before = openResources().length;
  const inherited = process.env;
  process.env = { ...inherited, ...env };
  await runCommandLine(args);
  process.env = inherited;
  const endMs = performance.now() + END_MS;
  while (openResources().length > before) {
    if (performance.now() > endMs) throw new Error(`the process would not end: ${openResources().join(', ')}`);
    await setImmediate();
  }
  for (const stream of [process.stdout, process.stderr]) stream.removeAllListeners('error');
  for (const signal of ['SIGINT', 'SIGTERM']) process.removeAllListeners(signal);
  return { code: process.exitCode ?? 0, signal: null, stdout: stdout(), stderr: stderr() };
}

const requests = createInterface({ input: process.stdin });
const answer = process.stdout.write.bind(process.stdout);
let number = 0;
for await (const line of requests) {
  const finished = await play(JSON.parse(line) as CommandRequest);
  answer(`answer ${number++} ${JSON.stringify(finished)}\n`);
}
