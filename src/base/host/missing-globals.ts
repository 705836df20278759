/**
 * Defines the globals of Node.js that are missing when a test runner loads the package in a `node:vm` context. Pure
 * modules cannot import them, so entry points import this module first. It never replaces a global.
 */

import { TextDecoder, TextEncoder } from 'node:util';

// Jest's jsdom environment omits these.
for (const [name, value] of Object.entries({ TextDecoder, TextEncoder })) {
  if (!(name in globalThis)) Reflect.set(globalThis, name, value);
}
