/** Reads base64 strictly. `Buffer.from` skips what is no base64, and returns other bytes than the sender had. */

/**
 * Decodes base64 with or without padding, in the usual alphabet or the one for URLs. Line breaks may divide it, as in
 * the output of `base64`. Returns undefined for other texts.
 */
export function decodeBase64(text: string): Uint8Array | undefined {
  return decodeLine(text) ?? (/\s/.test(text) ? decodeLine(text.replaceAll(/\s+/g, '')) : undefined);
}

function decodeLine(text: string): Uint8Array | undefined {
  let length = text.length;
  while (length > 0 && text.length - length < 2 && text[length - 1] === '=') length--;
  if (length % 4 === 1 || (length < text.length && text.length % 4 !== 0)) return undefined;
  const bytes = Buffer.from(text, 'base64');
  // Each character that was skipped makes the result shorter.
  return bytes.length === Math.floor((length * 3) / 4) ? bytes : undefined;
}
