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

/** Rejects with DqliteError USAGE if the encoding is unknown, or if the bytes are not text in it. */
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

  let decoder: InstanceType<typeof TextDecoder> | undefined;
  const decode = (bytes: Uint8Array, stream: boolean): string => {
    decoder ??= new TextDecoder(getBOMEncoding(bytes) ?? encoding, { fatal: true });
    const message = `${name} is not ${decoder.encoding.toUpperCase()} text: it probably has another encoding, or is a binary file`;
    let text: string;
    try {
      text = decoder.decode(bytes, { stream });
    } catch {
      throw new DqliteError('USAGE', message, { hint });
    }
    // UTF-16 without a byte-order mark can be valid UTF-8.
    if (text.includes('\0')) throw new DqliteError('USAGE', `${message}. It contains a NUL character`, { hint });
    return text;
  };

  let pending: Uint8Array = new Uint8Array();
  for await (const chunk of chunks) {
    pending = pending.length === 0 ? chunk : Buffer.concat([pending, chunk]);
    if (decoder === undefined && pending.length < LONGEST_BYTE_ORDER_MARK) continue;
    yield decode(pending, true);
    pending = new Uint8Array();
  }
  yield decode(pending, false);
}
