/** Strict base64 decoding. `Buffer.from` silently skips invalid characters, which would corrupt the data. */

/** Decodes standard or URL-safe base64, with optional padding and line breaks. Returns undefined for invalid input. */
export function decodeBase64(text: string): Uint8Array | undefined {
  try {
    const alphabet = text.includes('-') || text.includes('_') ? 'base64url' : 'base64';
    return Buffer.from(Uint8Array.fromBase64(text, { alphabet }).buffer);
  } catch {
    return undefined;
  }
}
