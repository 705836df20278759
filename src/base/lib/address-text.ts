/** Parses TCP addresses, and compares different spellings of the same address. */

/** The port of an address that has none (wire spec section 1.1). */
export const DEFAULT_PORT = 8080;

/** Matches `host:port`. Captures the bracketed IPv6 address, any other host, and the optional port, in that order. */
export const HOST_AND_PORT: RegExp = /^(?:\[([0-9a-fA-F:.%]+)\]|([^:[\]]+))(?::(\d{1,5}))?$/;

/** Returns a host in lower case, and an IP address in its shortest form. IPv6 addresses are in brackets. */
export function canonicalHost(host: string): string {
  const text = host.includes(':') ? `[${host}]` : host;
  const isIp = /^(?:\[.*|[\d.]+)$/.test(text) && URL.canParse(`http://${text}`);
  return isIp ? new URL(`http://${text}`).hostname : text.toLowerCase();
}

/** Returns whether two addresses differ at most in spelling. Names are not resolved. */
export function isSameAddress(a: string, b: string): boolean {
  if (a === b) return true;
  const canonical = canonicalAddress(a);
  return canonical !== undefined && canonical === canonicalAddress(b);
}

/** Returns whether a list names no server other than `address`. Names are not resolved. */
export function listsOnly(servers: readonly string[], address: string): boolean {
  return servers.every(server => isSameAddress(server, address));
}

/** Returns the normalized `host:port` of a TCP address, or undefined for any other address. */
function canonicalAddress(address: string): string | undefined {
  const [, ipv6, name = ipv6, port = DEFAULT_PORT] = HOST_AND_PORT.exec(address) ?? [];
  return name === undefined || name.startsWith('@') ? undefined : `${canonicalHost(name)}:${Number(port)}`;
}

/** Returns the spelling that `known` uses for the address, or else `address`, so that stored addresses never change. */
export function knownSpelling(address: string, known: readonly ({ readonly address: string } | undefined)[]): string {
  const spellings = known.flatMap(one => (one !== undefined && isSameAddress(one.address, address) ? one.address : []));
  return spellings.includes(address) ? address : (spellings[0] ?? address);
}
