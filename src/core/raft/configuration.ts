/**
 * The members of a cluster, and their encoding (raft and disk spec section 3), which is the same in the log, in
 * InstallSnapshot and in snapshot metadata. Configurations are immutable: every change returns a new one.
 */

import { assert } from '../../base/lib/assert.ts';
import { DecodeError, encodeUtf8, ByteReader, textLength, ByteWriter } from '../../base/lib/bytes.ts';
import type { ServerRole } from '../../protocol/report.ts';

export type { ServerRole };

export interface RaftServer {
  /** The server id, which is never 0. */
  readonly id: bigint;
  /** The address that peers connect to. It is compared byte by byte, and must not contain NUL. */
  readonly address: string;
  readonly role: ServerRole;
}

/** The members of a cluster, in the order in which they were added. No two servers have the same id or address. */
export interface Configuration {
  readonly servers: readonly RaftServer[];
}

const CONFIGURATION_FORMAT = 1;
/** The roles, indexed by their code in Raft messages and files. The client protocol and `info.yaml` use other codes. */
const ROLES_BY_CODE: readonly ServerRole[] = ['standby', 'voter', 'spare'];
/** The smallest encoded server: an id, an empty address with its NUL, and a role. */
const SERVER_SIZE_MIN = 10;
/** Configurations are padded to a multiple of 8 bytes. */
const PADDING_SIZE_MAX = 7;

const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Encodes a configuration, which must have at least one server. */
export function encodeConfiguration(configuration: Configuration): Uint8Array {
  assert(configuration.servers.length > 0, 'a configuration without servers cannot be stored');
  const writer = new ByteWriter();
  writer.uint8(CONFIGURATION_FORMAT);
  writer.safeUint64(configuration.servers.length);
  for (const { id, address, role } of configuration.servers) {
    assert(id !== 0n && !address.includes('\0'), `server ${id} "${address}" cannot be stored`);
    writer.uint64(id);
    writer.raw(encodeUtf8(address));
    writer.uint8(0);
    writer.uint8(ROLES_BY_CODE.indexOf(role));
  }
  writer.padFrom(0);
  return writer.copy();
}

/** Decodes the configuration that fills `bytes` from `start` on, except for padding. Throws DecodeError. */
export function decodeConfiguration(bytes: Uint8Array, start = 0): Configuration {
  const reader = new ByteReader(bytes, start);
  const format = reader.uint8('configuration format');
  if (format !== CONFIGURATION_FORMAT) throw new DecodeError(`unsupported configuration format ${format}`, start);
  const countOffset = reader.offset;
  const count = reader.uint64('server count');
  if (count === 0n || count > Math.floor(reader.remaining / SERVER_SIZE_MIN)) {
    throw new DecodeError(
      `invalid server count ${count} for a configuration of ${bytes.length - start} bytes`,
      countOffset,
    );
  }
  const servers: RaftServer[] = [];
  const ids = new Set<bigint>();
  const addresses = new Set<string>();
  while (servers.length < count) {
    const offset = reader.offset;
    const server = decodeServer(reader);
    if (server.id === 0n) throw new DecodeError('invalid server id 0', offset);
    if (ids.has(server.id)) throw new DecodeError(`duplicate server id ${server.id}`, offset);
    if (addresses.has(server.address)) throw new DecodeError(`duplicate address "${server.address}"`, offset);
    ids.add(server.id);
    addresses.add(server.address);
    servers.push(server);
  }
  // Do not check the content of the padding: C dqlite writes uninitialised memory there.
  if (reader.remaining > PADDING_SIZE_MAX) {
    throw new DecodeError(`${reader.remaining} unexpected bytes after the configuration`, reader.offset);
  }
  return { servers };
}

function decodeServer(reader: ByteReader): RaftServer {
  const id = reader.uint64('server id');
  const addressOffset = reader.offset;
  const length = textLength(reader.bytes, addressOffset, reader.end);
  if (length < 0) throw new DecodeError('unterminated address', addressOffset);
  const address = decodeAddress(reader.slice(length, 'address'), addressOffset);
  reader.skip(1, 'end of the address');
  const roleOffset = reader.offset;
  const code = reader.uint8('role');
  const role = ROLES_BY_CODE[code];
  if (role === undefined) throw new DecodeError(`unknown role ${code}`, roleOffset);
  return { id, address, role };
}

/** Decodes strict UTF-8, because a lossily decoded address would change when it is encoded again. */
function decodeAddress(bytes: Uint8Array, offset: number): string {
  try {
    return strictUtf8.decode(bytes);
  } catch {
    throw new DecodeError('address is not UTF-8', offset);
  }
}

export function findServer(configuration: Configuration, id: bigint): RaftServer | undefined {
  return configuration.servers.find(server => server.id === id);
}

export function voters(configuration: Configuration): readonly RaftServer[] {
  return configuration.servers.filter(server => server.role === 'voter');
}

/** Returns the configuration with `server` added at the end. Its id and address must be new. */
export function withServer(configuration: Configuration, server: RaftServer): Configuration {
  const { servers } = configuration;
  assert(!servers.some(other => other.id === server.id), `server ${server.id} is already a member`);
  assert(!servers.some(other => other.address === server.address), `"${server.address}" is already a member`);
  return { servers: [...servers, server] };
}

/** Returns the configuration without member `id`, which must exist. */
export function withoutServer(configuration: Configuration, id: bigint): Configuration {
  assert(findServer(configuration, id) !== undefined, `server ${id} is not a member`);
  return { servers: configuration.servers.filter(server => server.id !== id) };
}

/** Returns a copy of the configuration in which member `id` has `role`. The member must exist. */
export function withRole(configuration: Configuration, id: bigint, role: ServerRole): Configuration {
  assert(findServer(configuration, id) !== undefined, `server ${id} is not a member`);
  return { servers: configuration.servers.map(server => (server.id === id ? { ...server, role } : server)) };
}
