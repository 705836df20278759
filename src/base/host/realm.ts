/**
 * Type checks that do not depend on the global classes. Test runners run the application in another realm, or replace
 * globals with fakes and with those of a DOM, so `instanceof` rejects valid values.
 */

export function isDate(value: unknown): value is Date {
  return typeof value === 'object' && Object.prototype.toString.call(value) === '[object Date]';
}

export function isUrl(value: unknown): value is URL {
  return typeof value === 'object' && Object.prototype.toString.call(value) === '[object URL]';
}

export function isFloat32Array(value: unknown): value is Float32Array {
  return ArrayBuffer.isView(value) && Object.prototype.toString.call(value) === '[object Float32Array]';
}
