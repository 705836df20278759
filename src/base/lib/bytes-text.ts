const UNITS = ['B', 'kB', 'MB', 'GB', 'TB'];

/** Returns a rounded size, such as `4.1kB` or `2GB`. */
export function formatBytes(bytes: number): string {
  let size = bytes;
  let unit = 0;
  for (; size >= 999.5 && unit < UNITS.length - 1; unit++) size /= 1000;
  return `${size < 10 ? Math.round(size * 10) / 10 : Math.round(size)}${UNITS[unit]}`;
}
