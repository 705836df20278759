/** JSON with binary values, which become `$b` and base64. A string that starts with `$` gets a second one. */

export const encode = (value: unknown): string => JSON.stringify(value, replace);
export const decode = (text: string): unknown => JSON.parse(text, revive);

function replace(this: Record<string, unknown>, key: string, value: unknown): unknown {
  // `value` is the result of `toJSON`, which a Buffer has.
  const raw = this[key];
  if (raw instanceof ArrayBuffer) return `$b${Buffer.from(raw).toString('base64')}`;
  if (ArrayBuffer.isView(raw)) return `$b${Buffer.from(raw.buffer, raw.byteOffset, raw.byteLength).toString('base64')}`;
  return typeof value === 'string' && value.startsWith('$') ? `$${value}` : value;
}

function revive(_key: string, value: unknown): unknown {
  if (typeof value !== 'string' || !value.startsWith('$')) return value;
  return value.startsWith('$b') ? Buffer.from(value.slice(2), 'base64') : value.slice(1);
}
