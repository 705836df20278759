export * from './types.ts';
export { DEFAULT_PORT } from '../lib/address-text.ts';
export {
  hostOf,
  isLoopback,
  isServiceName,
  isWildcard,
  parseAddress,
  serverAddresses,
  type ParsedAddress,
} from './address.ts';
export { parseRestorePoint, parseTime, timeText } from './time-text.ts';
export { LOG_LEVELS, stderrLogger, type LogLevel } from './stderr-logger.ts';
export { systemText } from './system-text.ts';
export { nextTick, nextTurn, realClock, sharedNanoseconds } from './real-clock.ts';
export { every, sleep, within } from './timers.ts';
export { retryWhileBusySync } from './busy-files.ts';
export { absolutePath } from './node-files.ts';
export { readExactly, readSmallFile, type Readable } from './read-file.ts';
export { KEEP_ALIVE_MS } from './node-net.ts';
export { nodeHost, sameBytes } from './node.ts';
export { loadKeys, withoutKeySource } from './s3-credentials.ts';
export { parseS3Url } from './s3-address.ts';
export { keysFrom, s3LocationOf, type S3Options } from './s3-keys.ts';
export { decrypt, encrypt, freeBuffers, largeBuffers, pack, unpack } from './packing.ts';
export { ChannelNet, prepareStream, streamPair } from './channel-net.ts';
export { BorrowedStream, LentStream, type StreamMessage } from './shared-stream.ts';
export { temporaryDirectory } from './temporary-file.ts';
export { Rpc, type RpcMessage } from './rpc.ts';
export { runThread } from './run-thread.ts';
export { NodeThreads } from './threads.ts';
export { freeLock } from './node-lock.ts';
export { flushCompileCache } from './compile-cache.ts';
export { checkRuntime } from './runtime.ts';
export { CLIENT_CERTIFICATES } from './tls/client-certificates.ts';
export { credentialsOf, hostOfClient, secretFileOf, withNet } from './tls/protection.ts';
export { fileText, type SecretFile } from './tls/secret-file.ts';
export {
  clientFile,
  clientOfCertificate,
  createSecret,
  individualClientFile,
  archiveSecrets,
  readSecret,
  secretName,
  type SecretKeys,
} from './tls/secret.ts';
export { diagnosticsChannel, tracingChannel, type DiagnosticsChannel, type TracingChannel } from './diagnostics.ts';
export { HttpsPort, type HttpsServer } from './tls/https-port.ts';
export { terminate } from './terminate.ts';
