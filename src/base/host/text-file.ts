/** Decodes scripts, CSV files and migrations, as editors, spreadsheets and PowerShell save them. */

import { DqliteError } from '../lib/errors.ts';

export interface TextFileOptions {
  /** The name of the input in error messages, such as its path. */
  readonly name: string;
  /** An Encoding Standard label, such as `windows-1252`. A byte-order mark takes precedence. Default: UTF-8. */
  readonly encoding?: string | undefined;
  /** What the user can do if the bytes are in another encoding. */
  readonly hint: string;
}

const LONGEST_BYTE_ORDER_MARK = 3;

/** Converts SQL whose lines all end with CR, or else its first `--` comment would include the rest of the file. */
export const convertCrLineEnds = (text: string): string =>
  text.trimEnd().includes('\n') ? text : text.replaceAll('\r', '\n');

/** Rejects with DqliteError USAGE if the encoding is unknown, or after yielding the text before bytes that are invalid in it. */
export async function* decodeTextFile(
  chunks: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  { name, encoding = 'utf-8', hint }: TextFileOptions,
): AsyncGenerator<string> {
  // This import takes 15 to 30 ms.
  const { getBOMEncoding, normalizeEncoding, TextDecoder } = await import('@exodus/bytes/encoding.js');
  if ([null, 'replacement'].includes(normalizeEncoding(encoding))) {
    throw new DqliteError('USAGE', `unknown encoding "${encoding}"`, {
      hint: 'use an encoding such as utf-8, utf-16le, windows-1252, iso-8859-2, macintosh, shift_jis or gb18030',
    });
  }

  // A failed decoder loses its state. So `scout` tries each chunk first, and `decoder` can then find the invalid byte.
  let scout: InstanceType<typeof TextDecoder> | undefined;
  let decoder: typeof scout;
  let [lineFeeds, carriageReturns] = [0, 0];
  const decode = function* (bytes: Uint8Array, stream: boolean): Generator<string> {
    scout ??= new TextDecoder(getBOMEncoding(bytes) ?? encoding, { fatal: true });
    decoder ??= new TextDecoder(scout.encoding, { fatal: true });
    let text = '';
    let problem: string | undefined;
    try {
      scout.decode(bytes, { stream });
      text = decoder.decode(bytes, { stream });
    } catch {
      problem = 'invalid bytes';
      try {
        for (const byte of bytes) text += decoder.decode(Uint8Array.of(byte), { stream: true });
      } catch {
        // `text` now ends before the invalid byte.
      }
    }
    // UTF-16 without a byte-order mark can be valid UTF-8.
    if (text.includes('\0')) [text, problem] = [text.slice(0, text.indexOf('\0')), 'a NUL character'];
    lineFeeds += text.split('\n').length - 1;
    if (lineFeeds === 0) carriageReturns += text.split('\r').length - 1;
    yield text;
    if (problem === undefined) return;
    const found = `line ${1 + (lineFeeds || carriageReturns)} has ${problem}`;
    const message = `${name} is not ${decoder.encoding.toUpperCase()} text: ${found}. It probably has another encoding, or is a binary file`;
    throw new DqliteError('USAGE', message, { hint });
  };

  let pending: Uint8Array = new Uint8Array();
  for await (const chunk of chunks) {
    pending = pending.length === 0 ? chunk : Buffer.concat([pending, chunk]);
    if (decoder === undefined && pending.length < LONGEST_BYTE_ORDER_MARK) continue;
    yield* decode(pending, true);
    pending = new Uint8Array();
  }
  yield* decode(pending, false);
}
