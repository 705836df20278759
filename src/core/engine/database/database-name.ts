/** Database names (wire spec section 6.4). A name is an opaque byte string, and almost any name is valid. */

/** dqlite's limit in bytes. */
const MAX_NAME_SIZE = 511;

/** Returns why a name is rejected, or undefined if it is allowed. */
export function nameError(name: Uint8Array): string | undefined {
  if (name.length === 0) return 'the database name must not be empty';
  if (name.length > MAX_NAME_SIZE)
    return `the database name is ${name.length} bytes long; the limit is ${MAX_NAME_SIZE}`;
  const text = String.fromCharCode(...name);
  if (text === ':memory:') return '":memory:" is not a valid database name: all databases are replicated';
  for (const suffix of ['-wal', '-journal']) {
    if (text.endsWith(suffix)) return `a database name cannot end in "${suffix}"`;
  }
  return undefined;
}
