/** Returns a number of bytes with a unit. */
export function bytesText(size: number): string {
  if (size < 10_000) return `${size} bytes`;
  if (size < 10_000_000) return `${Math.round(size / 1000)} kB`;
  return `${Math.round(size / 1_000_000)} MB`;
}
