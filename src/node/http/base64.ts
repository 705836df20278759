/** Strict base64 decoding. `Buffer.from` silently skips invalid characters, which would corrupt the data. */

/** Decodes standard or URL-safe base64, with optional padding and line breaks. Returns undefined for invalid input. */
export function decodeBase64(text: string): Uint8Array | undefined {
  return decodeUnwrapped(text) ?? (/\s/.test(text) ? decodeUnwrapped(text.replaceAll(/\s+/g, '')) : undefined);
}

function decodeUnwrapped(text: string): Uint8Array | undefined {
  let length = text.length;
  while (length > 0 && text.length - length < 2 && text[length - 1] === '=') length--;
  if (length % 4 === 1 || (length < text.length && text.length % 4 !== 0)) return undefined;
  const bytes = Buffer.from(text, 'base64');
  // `Buffer.from` skips invalid characters, so a short result means invalid input.
  return bytes.length === Math.floor((length * 3) / 4) ? bytes : undefined;
}
