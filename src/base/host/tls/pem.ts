/** PEM as people save it: certificates and keys in text. */

const BLOCK = /-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----/gs;

export interface PemBlock {
  /** Such as CERTIFICATE. */
  readonly kind: string;
  /** The block as OpenSSL reads it, with a line end. */
  readonly text: string;
}

/**
 * Returns the blocks in a text. OpenSSL stops at blocks that follow each other without a line end, and at line ends that
 * a variable of the environment has as blanks or as `\n`.
 */
export function pemBlocks(text: string): PemBlock[] {
  return [...text.matchAll(BLOCK)].map(([block, kind, body]) => {
    const base64 = body!.replaceAll(/\s|\\[rn]/g, '');
    // An encrypted key begins with headers, whose lines matter.
    if (!/^[\w+/]+=*$/.test(base64)) return { kind: kind!, text: `${block}\n` };
    const lines = base64.replaceAll(/.{64}(?=.)/g, '$&\n');
    return { kind: kind!, text: `-----BEGIN ${kind}-----\n${lines}\n-----END ${kind}-----\n` };
  });
}

/** Returns the text as OpenSSL reads it. A text without PEM is returned unchanged. */
export function pemText(text: string): string {
  const blocks = pemBlocks(text);
  return blocks.length === 0 ? text : blocks.map(block => block.text).join('');
}
