import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { ByteWriter, DecodeError } from '../../base/lib/bytes.ts';
import { evidence, request } from './arbitraries.test.helpers.ts';
import { requestType } from './codes.ts';
import { attachEvidence, detachEvidence } from './evidence.ts';
import { FrameParser, type Frame } from './framing.ts';
import { encodeRequest } from './requests.ts';

function frameOf(writer: ByteWriter): Frame {
  const parser = new FrameParser(Infinity);
  parser.push(writer.copy());
  return parser.next()!;
}

test('detaching evidence restores the request, and only reads can carry it', async () => {
  await fc.assert(
    fc.property(request, evidence, (request, evidence) => {
      const writer = new ByteWriter();
      encodeRequest(writer, request);
      const frame = frameOf(writer);
      assert.equal(detachEvidence(frame), undefined);
      attachEvidence(writer, 0, evidence);
      const isRead = ['query', 'querySql', 'readIndex', 'grant'].includes(request.kind);
      assert.deepEqual(detachEvidence(frameOf(writer)), isRead ? { frame, evidence: { ...evidence } } : undefined);
    }),
    { numRuns: 500 },
  );
});

test('a request that is too short for its evidence is rejected', () => {
  for (const size of [8, 48]) {
    const frame = { type: requestType.querySql, schema: 0x80, body: new Uint8Array(size) };
    assert.throws(() => detachEvidence(frame), DecodeError);
  }
});
