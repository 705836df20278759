import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeBase64 } from './base64.ts';

test('decodes base64 with or without padding, in both alphabets, and with line breaks', () => {
  for (let length = 0; length < 20; length++) {
    const bytes = Buffer.from(Array.from({ length }, (_, index) => 255 - index * 13));
    const padded = bytes.toString('base64');
    for (const text of [
      padded,
      padded.replace(/=+$/, ''),
      bytes.toString('base64url'),
      padded.replace(/(.{4})/g, '$1\n'),
    ]) {
      assert.deepEqual(decodeBase64(text), bytes, text);
    }
  }
});

test('rejects invalid base64', () => {
  const wrong = [
    'A',
    'AQI=A',
    'AQ=',
    'AQ=I',
    'A===',
    '=',
    '==',
    'AQID!',
    'AQ!ID',
    '!!!!',
    'AQIDB',
    'AQID=',
    'ÀQI=',
    'AQ.I',
  ];
  for (const text of wrong) assert.equal(decodeBase64(text), undefined, text);
});
