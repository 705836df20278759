/**
 * Decodes user-supplied files and requests, as written by editors, spreadsheets and PowerShell. The input is UTF-8,
 * UTF-16 or an encoding that the caller specifies, with or without a byte-order mark.
 */

import { DqliteError } from './errors.ts';

export interface TextOptions {
  /** The name of the input in error messages: a file path, or `the body`. */
  readonly name: string;
  /** An Encoding Standard label, such as `windows-1252`. A byte-order mark takes precedence. Default: UTF-8. */
  readonly encoding?: string | undefined;
  /** What the user can do if the bytes are in another encoding. */
  readonly hint?: string | undefined;
}

type Decoder = InstanceType<typeof TextDecoder>;

const strictUtf8 = new TextDecoder('utf-8', { fatal: true });
const lenientUtf8 = new TextDecoder('utf-8');

/** The characters of the bytes 0x80 to 0x9F in windows-1252. Some versions of Node decode them as ISO 8859-1. */
const WINDOWS_1252 = '€\x81‚ƒ„…†‡ˆ‰Š‹Œ\x8dŽ\x8f\x90‘’“”•–—˜™š›œ\x9džŸ';

/** The signatures of files that are often mistaken for text, each with a hint. */
const BINARY_SIGNATURES: readonly (readonly [start: string, what: string, hint: string])[] = [
  ['\x1f\x8b', 'is compressed', 'decompress it with gunzip'],
  ['(\xb5/\xfd', 'is compressed', 'decompress it with unzstd'],
  ['\xfd7zXZ', 'is compressed', 'decompress it with unxz'],
  ['PK\x03\x04', 'is a spreadsheet or another ZIP file', 'save the sheet as CSV, or unzip the file'],
  ['SQLite format 3', 'is an SQLite database', 'load it with dqlite-node import'],
  ['\xff\xfe\0\0', 'is encoded in UTF-32', 'save it as UTF-8'],
];

/** Throws DqliteError USAGE if these are the first bytes of a binary file. */
function rejectBinaryFile(bytes: Uint8Array, name: string): void {
  const other = BINARY_SIGNATURES.find(([start]) => String.fromCharCode(...bytes.subarray(0, start.length)) === start);
  if (other !== undefined) throw new DqliteError('USAGE', `${name} ${other[1]}`, { hint: other[2] });
}

/** Decodes a whole input. Throws DqliteError USAGE with the line number if the bytes are in another encoding. */
export function decodeText(bytes: Uint8Array, options: TextOptions): string {
  rejectBinaryFile(bytes, options.name);
  if (options.encoding === undefined && detectUtf16(bytes) === undefined) {
    try {
      return strictUtf8.decode(bytes);
    } catch {
      throw encodingError('utf-8', firstInvalidLine(bytes), options);
    }
  }
  const stream = new StreamingTextDecoder(options);
  return stream.push(bytes) + stream.end();
}

/** Decodes an ASCII format such as PEM. Invalid UTF-8 becomes U+FFFD, because it may appear in comments. */
export function decodeAscii(bytes: Uint8Array): string {
  const utf16 = detectUtf16(bytes);
  return (utf16 === undefined ? lenientUtf8 : new TextDecoder(utf16)).decode(bytes);
}

export class StreamingTextDecoder {
  readonly #options: TextOptions;
  /** Undefined until the first two bytes arrive, because they determine whether the text is UTF-16. */
  #decoder: Decoder | undefined = undefined;
  #firstBytes: Uint8Array = new Uint8Array();
  #line = 1;

  /** Throws DqliteError USAGE if the encoding is unknown. */
  constructor(options: TextOptions) {
    this.#options = options;
    createStrictDecoder(options.encoding ?? 'utf-8');
  }

  /** Decodes the next chunk. Throws DqliteError USAGE with the line number of invalid input. */
  push(piece: Uint8Array): string {
    if (this.#decoder !== undefined) return this.#decode(piece);
    const start = new Uint8Array(this.#firstBytes.length + piece.length);
    start.set(this.#firstBytes);
    start.set(piece, this.#firstBytes.length);
    this.#firstBytes = start;
    return start.length < 2 ? '' : this.#startDecoding();
  }

  /** Returns the rest of the text. Throws DqliteError USAGE if it ends within a character. */
  end(): string {
    return (this.#decoder === undefined ? this.#startDecoding() : '') + this.#decode();
  }

  #startDecoding(): string {
    const start = this.#firstBytes;
    this.#firstBytes = new Uint8Array();
    rejectBinaryFile(start, this.#options.name);
    const marked = start[0] === 0xef && start[1] === 0xbb ? 'utf-8' : detectUtf16(start);
    this.#decoder = createStrictDecoder(marked ?? this.#options.encoding ?? 'utf-8');
    return this.#decode(start);
  }

  #decode(piece?: Uint8Array): string {
    const decoder = this.#decoder!;
    let text: string;
    try {
      text = decoder.decode(piece, { stream: piece !== undefined });
    } catch {
      const line = piece === undefined || decoder.encoding !== 'utf-8' ? 1 : firstInvalidLine(piece);
      throw encodingError(decoder.encoding, this.#line + line - 1, this.#options);
    }
    for (let end = text.indexOf('\n'); end !== -1; end = text.indexOf('\n', end + 1)) this.#line++;
    if (decoder.encoding !== 'windows-1252') return text;
    return text.replaceAll(/[\x80-\x9f]/g, character => WINDOWS_1252[character.charCodeAt(0) - 0x80]!);
  }
}

function createStrictDecoder(encoding: string): Decoder {
  try {
    return new TextDecoder(encoding, { fatal: true });
  } catch {
    throw new DqliteError('USAGE', `unknown encoding "${encoding}"`, {
      hint: 'use an encoding such as utf-8, utf-16le, windows-1252, iso-8859-2, macintosh, shift_jis or gb18030',
    });
  }
}

/**
 * Detects UTF-16 and its byte order. Without a byte-order mark, it looks for a NUL in the first two bytes, which text
 * in other encodings never has.
 */
function detectUtf16([first, second]: Uint8Array): 'utf-16le' | 'utf-16be' | undefined {
  if (second === undefined) return undefined;
  if ((first === 0xff && second === 0xfe) || (first !== 0 && second === 0)) return 'utf-16le';
  return (first === 0xfe && second === 0xff) || (first === 0 && second !== 0) ? 'utf-16be' : undefined;
}

/** Returns the 1-based number of the first line that is not valid UTF-8. */
function firstInvalidLine(bytes: Uint8Array): number {
  // The chunk may start in the middle of a character.
  let start = bytes.findIndex(byte => (byte & 0xc0) !== 0x80);
  for (let line = 1; start >= 0; line++) {
    const end = bytes.indexOf(0x0a, start) + 1;
    try {
      strictUtf8.decode(bytes.subarray(start, end === 0 ? undefined : end));
    } catch {
      return line;
    }
    if (end === 0) break;
    start = end;
  }
  return 1;
}

function encodingError(encoding: string, line: number, { name, hint }: TextOptions): DqliteError {
  const names = encoding.toUpperCase();
  return new DqliteError('USAGE', `${name}, line ${line}: invalid ${names}`, { hint: hint ?? 'save it as UTF-8' });
}

/** A line of a file that has one value per line. */
export interface TextLine {
  readonly text: string;
  /** The 1-based line number. */
  readonly line: number;
}

/** Parses a file with one value per line, such as tokens. Skips surrounding whitespace, empty lines and # comments. */
export function parseValueLines(text: string): TextLine[] {
  return text
    .split(/\r\n|\n|\r/)
    .map((line, index) => ({ text: line.replace(/(?:^|\s)\s*#.*$/, '').trim(), line: index + 1 }))
    .filter(line => line.text !== '');
}

/** Strips surrounding whitespace and one pair of quotes, which users and `docker --env-file` often leave in. */
export function withoutQuotes(text: string): string {
  const value = text.trim();
  const [, quoted = value] = /^(?=(?:"[^"]*"|'[^']*'|“[^”]*”|‘[^’]*’)$).(.*).$/s.exec(value) ?? [];
  return quoted.trim();
}
