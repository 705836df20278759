/** The shell's input and output: line splitting, and writing with backpressure. */

import { createReadStream } from 'node:fs';
import { open } from 'node:fs/promises';
import type { Writable } from 'node:stream';
import { systemErrorText } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { escapeControls } from '../../base/lib/terminal-text.ts';
import { decodeTextFile } from '../../base/host/text-file.ts';

/** Thrown when the process that reads the output has exited. */
export class OutputClosed extends Error {
  override readonly name = 'OutputClosed';
}

export class ShellOutput {
  readonly #stream: Writable;
  readonly isTerminal: boolean;
  #isClosed = false;

  constructor(stream: Writable & { readonly isTTY?: boolean }) {
    this.#stream = stream;
    this.isTerminal = stream.isTTY === true;
    stream.on('error', () => {
      this.#isClosed = true;
    });
  }

  /** The width of the terminal; undefined if it is unknown or the output is not a terminal. */
  get columns(): number | undefined {
    const { columns = 0 } = this.#stream as { readonly columns?: number };
    return this.isTerminal && columns > 0 ? columns : undefined;
  }

  /** Creates or truncates a file. Rejects with DqliteError IO. */
  static async toFile(path: string): Promise<ShellOutput> {
    try {
      return new ShellOutput((await open(path, 'w')).createWriteStream());
    } catch (error) {
      throw new DqliteError('IO', `cannot write ${path}: ${systemErrorText(error)}`, { cause: error });
    }
  }

  /** Flushes and closes the output. */
  async end(): Promise<void> {
    if (!this.#isClosed) await new Promise<void>(resolve => void this.#stream.on('close', resolve).end());
  }

  /** Writes text, escaping control characters on a terminal. Resolves when more can be written. Rejects with OutputClosed. */
  async write(text: string): Promise<void> {
    if (text === '') return;
    if (this.#isClosed || this.#stream.destroyed) throw new OutputClosed();
    if (this.#stream.write(this.isTerminal ? escapeControls(text) : text)) return;
    await new Promise<void>(resolve => {
      const resume = (): void => {
        this.#stream.off('drain', resume).off('close', resume).off('error', resume);
        resolve();
      };
      this.#stream.on('drain', resume).on('close', resume).on('error', resume);
    });
    if (this.#isClosed) throw new OutputClosed();
  }
}

/** Decodes text in an encoding that the user can specify. Rejects with DqliteError USAGE for invalid bytes. */
export function decodeText(bytes: AsyncIterable<Uint8Array>, name: string, encoding?: string): AsyncGenerator<string> {
  const hint = 'save it as UTF-8, or specify its encoding (older Windows programs need --encoding windows-1252)';
  return decodeTextFile(bytes, { name, encoding, hint });
}

/** Yields lines in batches as they arrive. Each includes its newline, except possibly the last. */
export async function* splitIntoLines(chunks: AsyncIterable<string>): AsyncGenerator<readonly string[]> {
  let rest: string[] = [];
  for await (const chunk of chunks) {
    const lines: string[] = [];
    let position = 0;
    for (let end = chunk.indexOf('\n'); end !== -1; end = chunk.indexOf('\n', position)) {
      lines.push([...rest, chunk.slice(position, end + 1)].join(''));
      rest = [];
      position = end + 1;
    }
    if (position < chunk.length) rest.push(chunk.slice(position));
    if (lines.length > 0) yield lines;
  }
  if (rest.length > 0) yield [rest.join('')];
}

/** Reads a text file. Rejects with DqliteError IO, or USAGE for invalid bytes. */
export async function* fileText(path: string, encoding?: string): AsyncGenerator<string> {
  // A stream that fails before its first read emits an unhandled error, so open the file only then.
  const bytes = { [Symbol.asyncIterator]: () => createReadStream(path)[Symbol.asyncIterator]() };
  try {
    yield* decodeText(bytes, path, encoding);
  } catch (error) {
    if (error instanceof DqliteError) throw error;
    throw new DqliteError('IO', `cannot read ${path}: ${systemErrorText(error)}`, { cause: error });
  }
}

/** Resolves once the line is written, or with false if the pipe is closed, as after `| head`. */
export function writeLine(line: string): Promise<boolean> {
  const text = process.stdout.isTTY ? escapeControls(line) : line;
  return new Promise(resolve => process.stdout.write(`${text}\n`, error => resolve(!error)));
}
