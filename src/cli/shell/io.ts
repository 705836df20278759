/** The shell's input and output: line splitting, and writing with backpressure. */

import { createReadStream, fstatSync } from 'node:fs';
import { open, stat } from 'node:fs/promises';
import type { Writable } from 'node:stream';
import { finished } from 'node:stream/promises';
import { systemErrorText } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { escapeControls } from '../../base/lib/terminal-text.ts';
import { convertCrLineEnds, decodeTextFile } from '../../base/host/text-file.ts';

/** Thrown when the process that reads the output has exited. */
export class OutputClosed extends Error {
  override readonly name = 'OutputClosed';
}

const fileError = (action: string, cause: unknown): DqliteError =>
  new DqliteError('IO', `cannot ${action}: ${systemErrorText(cause)}`, { cause });

export class ShellOutput {
  readonly #stream: Writable;
  readonly #name: string;
  readonly isTerminal: boolean;
  #failure: Error | undefined = undefined;

  constructor(stream: Writable & { readonly isTTY?: boolean }, name = 'the output') {
    // The callback of `write` gets the same error.
    this.#stream = stream.on('error', () => {});
    this.#name = name;
    this.isTerminal = stream.isTTY === true;
  }

  /** The width of the terminal; undefined if it is unknown or the output is not a terminal. */
  get columns(): number | undefined {
    const { columns = 0 } = this.#stream as { readonly columns?: number };
    return this.isTerminal && columns > 0 ? columns : undefined;
  }

  /** Creates or truncates a file. Rejects with DqliteError IO. */
  static async toFile(path: string): Promise<ShellOutput> {
    const file = await open(path, 'w').catch((error: unknown) => Promise.reject(fileError(`write ${path}`, error)));
    return new ShellOutput(file.createWriteStream(), path);
  }

  /** Closes the output. Rejects like `write`, unless a write has already failed. */
  async end(): Promise<void> {
    if (this.#failure === undefined) await finished(this.#stream.end()).catch(this.#fail);
  }

  /** Writes text, escaping control characters on a terminal. Rejects with OutputClosed, or with DqliteError IO. */
  async write(text: string): Promise<void> {
    if (text === '') return;
    const escaped = this.isTerminal ? escapeControls(text) : text;
    const error = await new Promise<Error | null | undefined>(resolve => void this.#stream.write(escaped, resolve));
    if (error) this.#fail(error);
  }

  readonly #fail = (error: NodeJS.ErrnoException): never => {
    throw (this.#failure ??= error.code === 'EPIPE' ? new OutputClosed() : fileError(`write ${this.#name}`, error));
  };
}

/** Yields lines in batches as they arrive. Each includes its newline, except possibly the last. */
export async function* splitIntoLines(chunks: AsyncIterable<string>): AsyncGenerator<readonly string[]> {
  let rest = '';
  for await (const chunk of chunks) {
    const lines = chunk.split(/(?<=\n)/);
    lines[0] = rest + lines[0]!;
    rest = chunk.endsWith('\n') ? '' : lines.pop()!;
    if (lines.length > 0) yield lines;
  }
  if (rest !== '') yield [rest];
}

/** Converts a script whose lines end with CR. Only such a first line makes this wait for more input. */
export async function* withLineFeeds(batches: AsyncIterable<readonly string[]>): AsyncGenerator<readonly string[]> {
  let held: readonly string[] | undefined = [];
  for await (const lines of batches) {
    held &&= [...held, ...lines];
    const text = held?.join('').trimEnd() ?? '';
    if (convertCrLineEnds(text) !== text) continue;
    yield held ?? lines;
    held = undefined;
  }
  if (held?.length) yield convertCrLineEnds(held.join('')).split(/(?<=\n)/);
}

export const isRegularFile = async (path: string): Promise<boolean> =>
  (await stat(path).catch(() => null))?.isFile() === true;

/**
 * Reads a text file, or standard input if `path` is undefined. A regular file is checked completely before any text is yielded.
 * Rejects with DqliteError IO, or USAGE for invalid bytes.
 */
export async function* fileText(path: string | undefined, encoding?: string): AsyncGenerator<string> {
  const name = path ?? 'the input';
  const hint = 'save it as UTF-8, or specify its encoding (older Windows programs need --encoding windows-1252)';
  // A stream that fails before its first read emits an unhandled error, so open the file only then.
  const decode = (openStream: () => AsyncIterable<Uint8Array>): AsyncGenerator<string> =>
    decodeTextFile({ [Symbol.asyncIterator]: () => openStream()[Symbol.asyncIterator]() }, { name, encoding, hint });
  try {
    // With `start`, the check does not move the position of standard input.
    const options = path === undefined ? { fd: 0, start: 0, autoClose: false } : { start: 0 };
    if (path === undefined ? fstatSync(0).isFile() : await isRegularFile(path))
      for await (const _ of decode(() => createReadStream(name, options)));
    yield* decode(() => (path === undefined ? process.stdin : createReadStream(path)));
  } catch (error) {
    throw error instanceof DqliteError ? error : fileError(`read ${name}`, error);
  }
}

/** Resolves once the line is written, or with false if the pipe is closed, as after `| head`. */
export function writeLine(line: string): Promise<boolean> {
  const text = process.stdout.isTTY ? escapeControls(line) : line;
  return new Promise(resolve => process.stdout.write(`${text}\n`, error => resolve(!error)));
}
