export * from './types.ts';
export {
  hasMachineName,
  hostOf,
  isLoopback,
  isLoopbackMember,
  isSrvName,
  isWildcard,
  listenHost,
  parseAddress,
  validateServerAddresses,
  type ParsedAddress,
} from './address.ts';
export { parseRestorePoint, parseTime, formatLocalTime } from './time-text.ts';
export { createLogger, LOG_LEVELS, stderrLogger, withErrField, type LogLevel } from './stderr-logger.ts';
export { warnOfLoopbackName } from './loopback-name.ts';
export { systemErrorText } from './system-text.ts';
export { nextTick, nextTurn, realClock, sharedNanoseconds } from './real-clock.ts';
export { repeatEvery, sleep, sleepUnlessAborted, waitAtMost } from './timers.ts';
export { BackgroundTasks, type MonitoredTask } from './background-tasks.ts';
export {
  checkReadable,
  checkWorkingDirectory,
  checkWritableDirectory,
  queueFileCheck,
  watchReadable,
} from './file-checks.ts';
export { retryWhileBusySync } from './busy-files.ts';
export { absolutePath } from './nodejs-files.ts';
export { readExactly, readSmallFile, removeIfExists, writeAndClose, type ReadableFile } from './file-operations.ts';
export { KEEP_ALIVE_MS } from './nodejs-net.ts';
export { lookUpHost, socketLookup } from './name-lookup.ts';
export { copyBytes, nodejsHost, sameBytes } from './node.ts';
export { loadCredentials, splitKeySource } from './s3/credentials.ts';
export { parseS3Url } from './s3/address.ts';
export { s3LocationOf, watchS3Credentials, type S3Options } from './s3/keys.ts';
export { checksumOf, decrypt, encrypt, freeBuffers, findLargeBuffers, pack, unpack } from './packing.ts';
export { ChannelNet, prepareStream, streamPair } from './channel-net.ts';
export { StreamProxy, StreamForwarder, type StreamMessage } from './shared-stream.ts';
export { createTemporaryDirectory, temporaryDirectory } from './temporary-file.ts';
export { Rpc, type RpcMessage } from './rpc.ts';
export { onHandledStopSignal } from './stop-signal.ts';
export { stopNodeAtExit, type WaitCheck } from './process-exit.ts';
export { lazyImport } from './installation.ts';
export { runThread } from './run-thread.ts';
export { isMainThread } from 'node:worker_threads';
export { NodejsThreads } from './threads.ts';
export { C_LOCK_NAME, LOCK_NAME, removeExitedThreadLock } from './nodejs-lock.ts';
export { flushCompileCache } from './compile-cache.ts';
export { checkNodeVersion, checkRuntime, checkSyncAllowed, SQL_RUNTIME } from './runtime.ts';
export { CLIENT_CERTIFICATE_OPTIONS } from './tls/client-certificates.ts';
export { checkServerCertificate } from './tls/server-certificate.ts';
export { credentialsOf, createClientHost, createLazyClientHost, secretFileOf, withNet } from './tls/protection.ts';
export { readCredentialFile, reloadCredentials, type CredentialReader, type SecretFile } from './tls/secret-file.ts';
export {
  formatClientFile,
  clientIdOfCertificate,
  createSecret,
  issueClientFile,
  archiveWrappingKeys,
  parseSecretFile,
  wrappingKeyId,
  type SecretKeys,
} from './tls/secret.ts';
export {
  diagnosticsChannel,
  publishUnhandledFailure,
  tracingChannel,
  type DiagnosticsChannel,
  type TracingChannel,
} from './diagnostics.ts';
export { HttpsPort, type HttpsServer } from './tls/https-port.ts';
export { terminate } from './terminate.ts';
export { applicationEnv, isEnvSandboxed } from './application-env.ts';
