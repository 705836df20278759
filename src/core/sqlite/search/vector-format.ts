/** libSQL's float32 vectors: a BLOB of little-endian elements, or text such as `[1, 2.5]`. Invalid input throws an Error. */

export const ELEMENT_SIZE = 4;
/** libSQL's limit. */
export const MAX_DIMENSIONS = 65_536;
/** Parsing cannot be interrupted, so its input is limited. */
const MAX_TEXT_SIZE = 64 * MAX_DIMENSIONS;
/** In a BLOB of odd length, the last byte is the format. */
const FORMATS = [undefined, 'float32', 'float64', '1-bit', 'float8', 'float16', 'bfloat16'];
const DECIMAL = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i;
const SIGNIFICANT_DIGITS = 6;

/** Returns the size in bytes of a BLOB's elements. */
export function elementsSize(blobSize: number, lastByte: number): number {
  const format = blobSize % 2 === 1 ? FORMATS[lastByte] : undefined;
  if (format !== undefined && format !== 'float32')
    throw new Error(`${format} vectors are not supported: convert them with vector32() in libSQL`);
  const size = format === undefined ? blobSize : blobSize - 1;
  if (size % ELEMENT_SIZE !== 0)
    throw new Error(`a BLOB of ${blobSize} bytes is not a float32 vector, which has 4 bytes per dimension`);
  checkDimensions(size / ELEMENT_SIZE);
  return size;
}

function checkDimensions(count: number): void {
  if (count > MAX_DIMENSIONS) throw new Error(`a vector can have at most ${MAX_DIMENSIONS} dimensions`);
}

export function checkTextSize(size: number): void {
  if (size > MAX_TEXT_SIZE) throw new Error(`the text of a vector can have at most ${MAX_TEXT_SIZE} bytes`);
}

export function checkFinite(elements: Float32Array): void {
  for (let i = 0; i < elements.length; i++) {
    if (!Number.isFinite(elements[i]))
      throw new Error(`element ${i + 1} of a vector is ${elements[i]}: expected a finite float32 number`);
  }
}

export function parseVector(text: string): Float32Array {
  const array = text.trim();
  if (!array.startsWith('[') || !array.endsWith(']'))
    throw new Error("the text of a vector must be an array of numbers, such as '[1, 2.5]'");
  const list = array.slice(1, -1).trim();
  const items = list === '' ? [] : list.split(',', MAX_DIMENSIONS + 1);
  checkDimensions(items.length);
  return Float32Array.from(items, (item, i) => {
    if (!DECIMAL.test(item.trim())) throw new Error(`element ${i + 1} of a vector is not a number`);
    return Number(item);
  });
}

export function formatVector(elements: Float32Array): string {
  return `[${Array.from(elements, formatElement).join()}]`;
}

/** Formats a number like C's `%g`, as libSQL does. */
function formatElement(value: number): string {
  const rounded = value.toExponential(SIGNIFICANT_DIGITS - 1);
  const [digits, exponent] = rounded.split('e').map(Number) as [number, number | undefined];
  if (exponent === undefined || (exponent >= -4 && exponent < SIGNIFICANT_DIGITS)) return String(Number(rounded));
  return `${digits}e${exponent < 0 ? '-' : '+'}${String(Math.abs(exponent)).padStart(2, '0')}`;
}
