/**
 * The types of fields in messages, each with its JavaScript type, decoder and encoder (wire spec sections 2, 3.0 and
 * 4.1). `requests.ts` and `responses.ts` list the fields of each message, and `messages.ts` makes codecs from these
 * lists. Decoders throw `DecodeError`. Encoders throw `DqliteError` USAGE if a string contains NUL.
 */

import { assert } from '../../base/lib/assert.ts';
import { type ByteReader, type ByteWriter, decodeHex, encodeHex, encodeUtf8 } from '../../base/lib/bytes.ts';
import { ParameterTuple } from './parameters.ts';
import { writeText } from './text.ts';

export interface ServerAddress {
  readonly id: bigint;
  readonly address: string;
}

export interface ServerInfo extends ServerAddress {
  /** One of `clientRole`, unless the server violates the protocol. */
  readonly role: number;
}

export interface DumpedFile {
  readonly name: Uint8Array;
  /** A database or a WAL file. Its size is a multiple of 8. */
  readonly content: Uint8Array;
}

/** States that a voter followed a leader at the moment when it was asked (wire spec section 3.54). */
export interface ReadEvidence {
  readonly cluster: string;
  readonly voter: bigint;
  readonly leader: bigint;
  readonly term: number;
  readonly configurationIndex: number;
}

export interface FieldTypes {
  uint32: number;
  uint64: bigint;
  int64: bigint;
  /** 64 bits for a number that is always small: a database id, a code, a count or a format. */
  word: number;
  /** A word at the end of the body, which may be missing. */
  optionalWord: number | undefined;
  /** A cluster id as 32 hexadecimal digits. On the wire, it is an optional 16 bytes at the end of the message. */
  clusterId: string | undefined;
  /** Text that is decoded as UTF-8, such as an address or a message. */
  text: string;
  /** Text that is kept as raw bytes regardless of its encoding, such as SQL or a name. */
  textBytes: Uint8Array;
  parameters: ParameterTuple;
  /** The schema version from the message's header, for messages whose sender chooses it. */
  schema: number;
  /** A word that only schema 1 of the message has. */
  schema1Word: number | undefined;
  servers: readonly ServerInfo[];
  serversV0: readonly ServerAddress[];
  files: readonly DumpedFile[];
  evidence: ReadEvidence;
  /** The seed of SQLite's random number generator, padded to whole words. */
  seed: Uint8Array;
  /** The rest of the body as bytes. */
  rest: Uint8Array;
  /** Zero padding on the wire, which is omitted from the decoded message. */
  unused32: undefined;
  unused64: undefined;
}

export interface FieldCodec<T> {
  /** `name` is for error messages. The result may share memory with the reader's bytes. */
  decode(reader: ByteReader, name: string, schema: number): T;
  encode(writer: ByteWriter, value: T): void;
  /** Returns the schema that a value needs. Only fields whose encoding depends on the schema have this function. */
  schemaOf?(value: T): number;
}

/** Decodes a 64-bit word. Values above 2^53 are rounded, which is harmless because no valid value is that large. */
function decodeWord(reader: ByteReader, name: string): number {
  const low = reader.uint32(name);
  return low + reader.uint32(name) * 2 ** 32;
}

function encodeWord(writer: ByteWriter, value: number): void {
  assert(Number.isSafeInteger(value) && value >= 0, 'a word is a non-negative safe integer');
  writer.safeUint64(value);
}

const CLUSTER_ID_SIZE = 16;
export const SEED_BYTES = 44;
const SEED_PADDING = 4;
export const EVIDENCE_SIZE: number = CLUSTER_ID_SIZE + 32;

function encodeText(writer: ByteWriter, value: string): void {
  writeText(writer, encodeUtf8(value));
}

/** Decodes a counted list. The count is untrusted, so the array grows per decoded item instead of being preallocated. */
function decodeList<T>(reader: ByteReader, name: string, decodeItem: () => T): T[] {
  const count = decodeWord(reader, name);
  const items: T[] = [];
  while (items.length < count) items.push(decodeItem());
  return items;
}

export const fieldCodecs: { readonly [Name in keyof FieldTypes]: FieldCodec<FieldTypes[Name]> } = {
  uint32: {
    decode: (reader, name) => reader.uint32(name),
    encode: (writer, value) => writer.uint32(value),
  },
  uint64: {
    decode: (reader, name) => reader.uint64(name),
    encode: (writer, value) => writer.uint64(value),
  },
  int64: {
    decode: (reader, name) => reader.int64(name),
    encode: (writer, value) => writer.int64(value),
  },
  word: {
    decode: decodeWord,
    encode: encodeWord,
  },
  optionalWord: {
    decode: (reader, name) => (reader.remaining === 0 ? undefined : decodeWord(reader, name)),
    encode: (writer, value) => {
      if (value !== undefined) encodeWord(writer, value);
    },
  },
  clusterId: {
    decode: (reader, name) =>
      reader.remaining < CLUSTER_ID_SIZE ? undefined : encodeHex(reader.slice(CLUSTER_ID_SIZE, name)),
    encode: (writer, value) => {
      if (value !== undefined) writer.raw(decodeHex(value));
    },
  },
  text: {
    decode: (reader, name) => reader.text(name),
    encode: encodeText,
  },
  textBytes: {
    decode: (reader, name) => reader.textBytes(name),
    encode: writeText,
  },
  parameters: {
    decode: (reader, _name, schema) => ParameterTuple.decode(reader, schema),
    encode: (writer, value) => value.encode(writer),
    schemaOf: value => value.schema,
  },
  schema: {
    decode: (_reader, _name, schema) => schema,
    encode: () => {},
    schemaOf: value => value,
  },
  schema1Word: {
    decode: (reader, name, schema) => (schema === 0 ? undefined : decodeWord(reader, name)),
    encode: (writer, value) => {
      if (value !== undefined) encodeWord(writer, value);
    },
    schemaOf: value => (value === undefined ? 0 : 1),
  },
  servers: {
    decode: (reader, name) =>
      decodeList(reader, name, () => ({
        id: reader.uint64('server id'),
        address: reader.text('server address'),
        role: decodeWord(reader, 'server role'),
      })),
    encode: (writer, servers) => {
      writer.safeUint64(servers.length);
      for (const { id, address, role } of servers) {
        writer.uint64(id);
        encodeText(writer, address);
        encodeWord(writer, role);
      }
    },
  },
  serversV0: {
    decode: (reader, name) =>
      decodeList(reader, name, () => ({ id: reader.uint64('server id'), address: reader.text('server address') })),
    encode: (writer, servers) => {
      writer.safeUint64(servers.length);
      for (const { id, address } of servers) {
        writer.uint64(id);
        encodeText(writer, address);
      }
    },
  },
  files: {
    decode: (reader, name) =>
      decodeList(reader, name, () => ({
        name: reader.textBytes('file name'),
        content: reader.slice(reader.safeUint64('file size'), 'file content'),
      })),
    encode: (writer, files) => {
      writer.safeUint64(files.length);
      for (const { name, content } of files) {
        assert(content.length % 8 === 0, 'the size of a dumped file is a multiple of 8');
        writeText(writer, name);
        writer.safeUint64(content.length);
        writer.raw(content);
      }
    },
  },
  evidence: {
    decode: (reader, name) => ({
      cluster: encodeHex(reader.slice(CLUSTER_ID_SIZE, name)),
      voter: reader.uint64('voter id'),
      leader: reader.uint64('leader id'),
      term: decodeWord(reader, 'term'),
      configurationIndex: decodeWord(reader, 'configuration index'),
    }),
    encode: (writer, { cluster, voter, leader, term, configurationIndex }) => {
      writer.raw(decodeHex(cluster));
      writer.uint64(voter);
      writer.uint64(leader);
      encodeWord(writer, term);
      encodeWord(writer, configurationIndex);
    },
  },
  seed: {
    decode: (reader, name) => reader.slice(SEED_BYTES + SEED_PADDING, name).subarray(0, SEED_BYTES),
    encode: (writer, seed) => {
      assert(seed.length === SEED_BYTES, 'a seed has a fixed size');
      writer.raw(seed);
      writer.zeros(SEED_PADDING);
    },
  },
  rest: {
    decode: (reader, name) => reader.slice(reader.remaining, name),
    encode: (writer, value) => writer.raw(value),
  },
  unused32: {
    decode: (reader, name) => void reader.skip(4, name),
    encode: writer => writer.zeros(4),
  },
  unused64: {
    decode: (reader, name) => void reader.skip(8, name),
    encode: writer => writer.zeros(8),
  },
};
