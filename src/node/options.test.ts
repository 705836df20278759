/** `Node.start` rejects an invalid option by name, before it changes anything. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defaultEngineOptions } from '../core/engine/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { normalizeOptions, checkOptions, engineOptionsOf, type NodeOptions } from './options.ts';

const RIGHT = { id: 1n, address: '127.0.0.1:9001', directory: 'data' };

const WRONG: readonly (readonly [options: object, message: RegExp])[] = [
  [{ id: 1 }, /^id must be a bigint .*, not 1$/],
  [{ id: 0n }, /^id must be a bigint from 1 to .*, not 0$/],
  [{ id: 1n << 64n }, /^id must be a bigint/],
  [{ join: [] }, /^join must be an array of addresses/],
  [{ join: ['a:1'], new: true }, /^the options "new" and "join" are mutually exclusive/],
  [{ new: true, id: undefined }, /^the "new" option requires "id"/],
  [{ address: undefined }, /^address must be an address/],
  [{ address: 'a:b:c' }, /^invalid address "a:b:c"/],
  [{ bind: 'a:b:c' }, /^invalid address "a:b:c"/],
  [{ directory: '' }, /^directory must be the path/],
  [{ latency: 1 }, /^unknown option "latency"/],
  [{ latencyMs: 0 }, /^latencyMs must be an integer from 1 to 3600000, not 0/],
  [{ latencyMs: 1.5 }, /^latencyMs must be .*, not 1\.5$/],
  [{ snapshotTrailing: -1 }, /^snapshotTrailing must be .*, not -1$/],
  [{ maxConnections: '5' }, /^maxConnections must be an integer .*, not 5$/],
  [{ failureDomain: 1 }, /^failureDomain must be a bigint .*, not 1$/],
  [{ logger: true }, /^logger must be an object, not true/],
  [{ onFailure: {} }, /^onFailure must be a function, not /],
  [{ witness: 5 }, /^witness must be a directory path, s3:/],
  [{ witness: { to: 's3://b', days: 1 } }, /^unknown option "witness\.days"/],
  [{ witness: 'https://example.com/b' }, /^invalid witness location "https:/],
  [{ witness: '/mnt/a\nb' }, /^invalid witness location: expected one line/],
  [{ witness: 's3://id:secret@b/w' }, /^the witness location contains credentials(?!.*secret)/],
  [{ engine: 5 }, /^engine must be an object, not 5/],
  [{ engine: { maxStepMS: 5 } }, /^unknown option "engine\.maxStepMS"/],
  [{ engine: { maxStepMs: -1 } }, /^engine: maxStepMs must be .*, not -1$/],
  [{ engine: { sqlite: { heap: 1 } } }, /^unknown option "engine\.sqlite\.heap"/],
  [{ engine: { sqlite: { heapBytes: NaN } } }, /^engine: heapBytes must be .*, not NaN$/],
];

test('the error for an invalid option names the option', () => {
  for (const [options, message] of WRONG) {
    assert.throws(
      () => checkOptions({ ...RIGHT, ...options }),
      (error: unknown) => error instanceof DqliteError && message.test(error.message),
      String(message),
    );
  }
  assert.throws(() => checkOptions(undefined as unknown as NodeOptions), DqliteError);
});

test('peer addresses are trimmed, and a bare port number is rejected', () => {
  const given = { ...RIGHT, address: ' 10.0.0.1:9001', join: ['10.0.0.1:9001', ' 10.0.0.2:9001\n'] };
  const { address, join } = normalizeOptions(given);
  assert.equal(address, '10.0.0.1:9001');
  assert.deepEqual(join, ['10.0.0.1:9001', '10.0.0.2:9001']);
  assert.throws(() => normalizeOptions({ ...RIGHT, join: ['9001'] }), /invalid server address "9001"/);
  // A standalone LXD uses the address 1.
  assert.equal(normalizeOptions({ ...RIGHT, address: '1', bind: '127.0.0.1:9001' }).address, '1');
});

test('accepts valid options and ignores undefined ones', () => {
  checkOptions(RIGHT);
  checkOptions({
    ...RIGHT,
    bind: '@',
    latencyMs: undefined,
    engine: { maxStepMs: 0, sqlite: { heapBytes: undefined } },
  });
  checkOptions({ ...RIGHT, engine: defaultEngineOptions });
  const { sqlite } = defaultEngineOptions;
  assert.deepEqual(engineOptionsOf(undefined), defaultEngineOptions);
  assert.deepEqual(engineOptionsOf({ maxStepMs: 1, sqlite: { heapBytes: 2, tempBytes: undefined } }), {
    ...defaultEngineOptions,
    maxStepMs: 1,
    sqlite: { ...sqlite, heapBytes: 2 },
  });
});

test('the buffers for large transactions scale with the memory budget', () => {
  const MIB = 2 ** 20;
  const buffers = (mib: number): number[] => {
    const { spillBytes, tempSpillBytes } = engineOptionsOf({ maxMemoryBytes: mib * MIB });
    return [spillBytes / MIB, tempSpillBytes / MIB];
  };
  assert.deepEqual([100, 512, 768, 1024, 8192].flatMap(buffers), [8, 8, 8, 8, 12, 12, 16, 16, 16, 16]);
  assert.equal(engineOptionsOf({ maxMemoryBytes: 512 * MIB, spillBytes: 5 }).spillBytes, 5);
});

test('a large maxStepMs raises maxStatementMs unless both are set', () => {
  const limit = (maxStepMs: number, maxStatementMs?: number): number =>
    engineOptionsOf({ maxStepMs, maxStatementMs }).maxStatementMs;
  assert.deepEqual([limit(0), limit(90_000), limit(5000), limit(0, 7), limit(90_000, 7)], [0, 90_000, 60_000, 7, 7]);
});
