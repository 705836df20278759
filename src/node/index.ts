/// <reference lib="esnext.disposable" preserve="true" />
/** The embedding API: run a dqlite node inside a program. */
import '../base/host/missing-globals.ts';
export { DqliteError, type ErrorCode } from '../base/lib/errors.ts';
export type { EngineOptions } from '../core/engine/index.ts';
export type {
  ByteStream,
  CertificateFiles,
  Dial,
  HttpsServer,
  KeyPair,
  Logger,
  LogLevel,
  PeerKind,
  Protection,
} from '../base/host/index.ts';
export type { HttpOptions } from './http/options.ts';
export type {
  ClusterFinding,
  ClusterStatus,
  EncryptionReport,
  Following,
  Lag,
  MemberStatus,
  NodeMetrics,
  StorageMetrics,
  PermissionsStatus,
  RoleOptions,
  ServerStatus,
  WitnessStatus,
} from '../client/cluster/index.ts';
export type { Finding } from '../base/lib/finding.ts';
export type { ApplicationStatus, MachineSetup, MachineState, MachineStatus } from '../protocol/lease/index.ts';
export type { ExportedDatabase, ExportManyOptions } from '../recovery/index.ts';
export {
  embed,
  type EmbedClientOptions,
  type EmbeddedDatabase,
  type EmbedNodeOptions,
  type EmbedOptions,
} from './embed/index.ts';
export { exportDatabases } from './export-databases.ts';
export { Node, type NodeEvent } from './node.ts';
export type { OwnClientOptions, OwnDatabasesOptions } from './clients.ts';
export type { NodeOptions, PartialEngineOptions } from './options.ts';
export { BOOTSTRAP_IDS } from '../core/replica/id-file.ts';
