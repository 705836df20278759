/** Formats REAL values as SQLite does. */

/**
 * Formats a REAL with up to `digits` significant digits, and always with a decimal point, so that it does not look like an
 * integer. Uses an exponent below 10⁻⁴, and from ten to the power of `exponentFrom` on.
 */
export function formatReal(value: number, digits: number, exponentFrom: number = digits): string {
  if (!Number.isFinite(value)) return value > 0 ? 'Inf' : '-Inf';
  const [mantissa, exponent] = value.toExponential(digits - 1).split('e') as [string, string];
  const power = Number(exponent);
  if (power >= -4 && power < exponentFrom) {
    const rounded = Number(`${mantissa}e${exponent}`);
    return trimZeros(rounded.toFixed(Math.max(1, digits - 1 - power)));
  }
  return `${trimZeros(mantissa)}e${power < 0 ? '-' : '+'}${String(Math.abs(power)).padStart(2, '0')}`;
}

/** Converts a REAL as `CAST(value AS TEXT)` does: with 15 digits if they identify the value, and otherwise with 17. */
export function castRealToText(value: number): string {
  return formatReal(value, Number(value.toPrecision(15)) === value ? 15 : 17, 17);
}

/** Removes trailing zeros, except for one directly after the decimal point. */
const trimZeros = (decimal: string): string => decimal.replace(/(?<!\.)0+$/, '');
