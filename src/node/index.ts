/// <reference lib="esnext.disposable" preserve="true" />
/** The embedding API: run a dqlite node inside a program. */
export { DqliteError, type ErrorCode } from '../lib/errors.ts';
export type { EngineOptions } from '../engine/index.ts';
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
} from '../host/index.ts';
export type { HttpOptions } from '../http/options.ts';
export type {
  ClusterStatus,
  EncryptionReport,
  Following,
  Lag,
  MemberStatus,
  NodeMetrics,
  StorageMetrics,
  RightsStatus,
  RoleOptions,
  ServerStatus,
  WitnessStatus,
} from '../cluster/index.ts';
export type { Finding } from '../lib/finding.ts';
export type { ApplicationStatus, MachineSetup, MachineState, MachineStatus } from '../lease/index.ts';
export type { ExportedDatabase, ExportManyOptions } from '../admin/index.ts';
export { exportDatabases } from './export-databases.ts';
export { Node, type NodeEvent } from './node.ts';
export type { OwnClientOptions, OwnDatabasesOptions } from './own-clients.ts';
export type { NodeOptions, PartialEngineOptions } from './options.ts';
export { FOUNDER_IDS } from './directory/id-file.ts';
