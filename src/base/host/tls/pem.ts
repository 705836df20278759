/** Normalizes user-supplied PEM certificates and keys. */

const PEM_BLOCK = /-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----/gs;

export interface PemBlock {
  /** The PEM label, such as CERTIFICATE. */
  readonly kind: string;
  /** The block in the form that OpenSSL accepts, with a final newline. */
  readonly text: string;
}

/**
 * Returns the PEM blocks in a string, reformatted. OpenSSL itself rejects blocks with no newline between them, and newlines
 * that an environment variable has turned into spaces or a literal `\n`.
 */
export function pemBlocks(text: string): PemBlock[] {
  return [...text.matchAll(PEM_BLOCK)].map(([block, kind, body]) => {
    const base64 = body!.replaceAll(/\s|\\[rn]/g, '');
    // Keep an encrypted key unchanged, because it begins with headers whose line breaks matter.
    if (!/^[\w+/]+=*$/.test(base64)) return { kind: kind!, text: `${block}\n` };
    const lines = base64.replaceAll(/.{64}(?=.)/g, '$&\n');
    return { kind: kind!, text: `-----BEGIN ${kind}-----\n${lines}\n-----END ${kind}-----\n` };
  });
}

/** Returns the PEM in the form that OpenSSL accepts. A string without PEM blocks is returned unchanged. */
export function normalizePem(text: string): string {
  const blocks = pemBlocks(text);
  return blocks.length === 0 ? text : blocks.map(block => block.text).join('');
}
