/**
 * The `.meta` file of a snapshot (raft and disk spec section 5.8): the configuration of the cluster at the snapshot's
 * index. The index and term of the snapshot are only in the file name.
 */

import { assert } from '../../base/lib/assert.ts';
import { DecodeError, ByteReader, ByteWriter } from '../../base/lib/bytes.ts';
import { crc32 } from '../../base/lib/crc32.ts';
import { type Configuration, decodeConfiguration, encodeConfiguration } from '../raft/configuration.ts';

export interface SnapshotMeta {
  /** The index of the log entry that contains `configuration`. */
  readonly configurationIndex: number;
  readonly configuration: Configuration;
}

const FORMAT = 1n;
const CRC_OFFSET = 8;
/** The CRC covers everything from this offset on. */
const CRC_START_OFFSET = 16;
const CONFIGURATION_OFFSET = 32;
export const CONFIGURATION_SIZE_MAX: number = 1024 * 1024;

export function encodeSnapshotMeta(meta: SnapshotMeta): Uint8Array {
  const configuration = encodeConfiguration(meta.configuration);
  assert(configuration.length <= CONFIGURATION_SIZE_MAX, `configuration of ${configuration.length} bytes`);
  const writer = new ByteWriter(CONFIGURATION_OFFSET + configuration.length);
  writer.uint64(FORMAT);
  writer.uint64(0n);
  writer.safeUint64(meta.configurationIndex);
  writer.safeUint64(configuration.length);
  writer.raw(configuration);
  const bytes = writer.written();
  writer.view.setUint32(CRC_OFFSET, crc32(bytes.subarray(CRC_START_OFFSET)), true);
  return bytes;
}

/** Verifies and decodes the content of a `.meta` file. Throws DecodeError. */
export function decodeSnapshotMeta(bytes: Uint8Array): SnapshotMeta {
  const reader = new ByteReader(bytes);
  const format = reader.uint64('snapshot metadata format');
  if (format !== FORMAT) throw new DecodeError(`unsupported snapshot metadata format ${format}`, 0);
  const crc = reader.uint64('checksum');
  const configurationIndex = reader.safeUint64('configuration index');
  const size = reader.safeUint64('configuration size');
  if (size > CONFIGURATION_SIZE_MAX || size !== reader.remaining) {
    throw new DecodeError(`invalid configuration size ${size} (${reader.remaining} bytes remain)`, 24);
  }
  if (crc !== BigInt(crc32(bytes.subarray(CRC_START_OFFSET)))) {
    throw new DecodeError('snapshot metadata checksum mismatch', CRC_OFFSET);
  }
  return { configurationIndex, configuration: decodeConfiguration(bytes, CONFIGURATION_OFFSET) };
}
