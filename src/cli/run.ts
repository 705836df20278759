/** `dqlite-node run`: runs a node, and an application on the machine that holds its lease. */

import path from 'node:path';
import { createClientHost, nodejsHost, stderrLogger } from '../base/host/index.ts';
import type { Host, Logger, Protection } from '../base/host/index.ts';
import { messageOf } from '../base/lib/errors.ts';
import { surveyCluster } from '../client/cluster/index.ts';
import { LeaderAccess } from '../client/internal.ts';
import { NO_SETUP, recordVotingOnly } from '../supervisor/index.ts';
import { checkHasJoinList } from '../node/bootstrap/single-node.ts';
import type { Node, NodeOptions } from '../node/index.ts';
import { runningNodeOf } from '../node/node.ts';
import { archiveOf, timingOf, witnessOf } from '../node/options.ts';
import { DEFAULT_DIRECTORY } from '../node/startup/default-directory.ts';
import { memberIdentityOf } from '../node/startup/environment.ts';
import { otherServers } from '../node/startup/ignored-variables.ts';
import { waitForCluster, waitUntilJoined, type StartupWait } from '../node/startup/wait.ts';
import { leaseTimeouts } from '../protocol/lease/index.ts';
import { protectionOf } from './connection-options.ts';
import { readVariables } from './environment.ts';
import { writeExecSettings } from './exec.ts';
import { NODE_OPTIONS, nodeOptionsOf, warnOfIgnoredVariables, withNodeVariables } from './node-options.ts';
import { optionsHelp, parseArguments, type OptionValues } from './options.ts';
import { envWithoutFiles, FileReplication, prepareWithoutFiles } from './run-files.ts';
import { parseApplicationOptions, RUN_OPTIONS, transactionIdleMsOf } from './run-options.ts';
import { startNode, type StartedNode } from './serve.ts';
import { commandTask, Machine } from '../supervisor/process/index.ts';
import { UsageError } from './usage.ts';

export const USAGE: string = `dqlite-node run --address <host:port> --join <host:port,...> [options] -- <command...>

Runs a node, and starts an unmodified application on one machine of the cluster. If that machine fails, another one
starts the application. Use the same command on each machine, with its own --address. The cluster is bootstrapped once
all machines have started (docs/guides/existing-applications.md).

    dqlite-node run --address 10.0.0.1:9001 --join 10.0.0.1:9001,10.0.0.2:9001,10.0.0.3:9001 \\
      --secret-file cluster.secret --replicate data/app.db --listen :8080 --to 127.0.0.1:3000 -- npm start

${optionsHelp(RUN_OPTIONS)}

Node:
  --address HOST:PORT      address that other nodes use to reach this node (or DQLITE_ADDRESS)
  --join HOST:PORT,...     addresses of all nodes, in the same order on every machine (or DQLITE_JOIN)
  --dir PATH               data directory (or DQLITE_DIRECTORY; default: dqlite-data)
  --secret-file FILE       cluster secret (or DQLITE_SECRET_FILE; DQLITE_SECRET holds the contents instead of a path)

The other options of "dqlite-node serve" work too, such as --bind, --http and --archive, but --tls-cert does not.
With only two machines, add --witness (docs/guides/two-machines.md).

SIGTERM and SIGINT stop the application and hand it over to another machine. The exit code is then the application's,
or 0 if the signal ended it. SIGHUP, SIGQUIT and SIGUSR2 are passed on to the application.`;

const OPTIONS = { ...NODE_OPTIONS, ...RUN_OPTIONS };
type RunValues = OptionValues<typeof OPTIONS>;
type PrepareInstance = Parameters<Machine['run']>[1];

/** How often a spare asks the other members for the leader's address. */
const SPARE_LEADER_POLL_MS = 1000;

export async function run(args: string[]): Promise<number> {
  const { values, command, hasDefaultDirectory } = parseCommandLine(args);
  const logger = stderrLogger(values['log-level'] ?? 'info');
  const baseOptions = nodeOptionsOf(values, logger);
  const application = parseApplicationOptions(values, baseOptions.address, baseOptions.join !== undefined);
  const options = supervisedOptionsOf(values, baseOptions, application.application);
  await checkHasJoinList(options, nodejsHost().files);
  warnOfIgnoredVariables(values, logger, otherServers([options.address, ...(options.join ?? [])], process.env));
  const protection = protectionOf(values);
  const reservedPaths = reservedPathsOf(options, protection);
  const launch = { command, directory: options.directory, hasDefaultDirectory, reservedPaths };
  const files = await FileReplication.open(values, launch);
  const host = createClientHost(nodejsHost(), protection);
  const times = leaseTimeouts(timingOf(options).electionTimeoutMs);
  const env = { ...applicationEnvOf(options, protection), ...(files?.env ?? envWithoutFiles(values)) };
  let started: StartedNode | undefined;
  const machine = new Machine({
    ...{ ...application, host, logger, command, env, times },
    clusterId: () => started?.node.clusterId,
    files: files?.digest,
    setup: () => ({ ...(files?.setup.report ?? NO_SETUP), port: application.to?.port }),
    review: (machines, isRunning) => files?.setup.concerns(machines, isRunning) ?? [],
    instancesDirectory: path.join(options.directory, 'instances'),
    isRepairing: () => files?.isRepairing === true,
    isWaiting: () => files?.awaitsFirstImport === true,
  });
  let failure: { readonly error: unknown } | undefined;
  const fail = (error: unknown): void => {
    failure ??= { error };
    machine.stop();
  };
  try {
    await machine.open();
    started = await startNode(values, options, logger);
    void started.failed.then(fail);
    const { node } = started;
    runningNodeOf(node).repeat(commandTask(application.application), machine.watchStart(files?.copyDirectories ?? []));
    // Enable `exec` only after the first import. A tool that opened a database earlier would create it empty.
    const onReady = (): void => writeExecSettings(options.directory, env, logger);
    writeExecSettings(options.directory, undefined, logger);
    await joinCluster(node, options, host, logger, machine.stopping);
    if (machine.stopping.aborted && failure === undefined) return 0;
    if (files === undefined) onReady();
    const { cluster } = new LeaderAccess(host, [options.address, ...(options.join ?? [])]);
    const context = { ...application, node, cluster, nodeOptions: { ...options, ...protection } };
    files?.run({ ...context, machine, logger, onReady }).catch(fail);
    const prepare: PrepareInstance = start => files?.prepare(start) ?? prepareWithoutFiles(context, start);
    const code = await machine.run(leaderLookup(node, host), prepare);
    if (failure !== undefined) throw failure.error;
    await files?.refreshAtExit(application.stopTimeoutMs, logger);
    return code;
  } finally {
    machine.close();
    await files?.close();
    await started?.close();
  }
}

function supervisedOptionsOf(values: RunValues, baseOptions: NodeOptions, application: string): NodeOptions {
  return {
    ...baseOptions,
    supervisedApplication: application,
    directory: path.resolve(baseOptions.directory),
    engine: { ...baseOptions.engine, transactionIdleTimeoutMs: transactionIdleMsOf(values) },
    // Run the node on a worker thread, so that forwarded traffic cannot delay heartbeats.
    thread: true,
  };
}

/** Returns the paths that the node itself uses. No `--replicate-files` glob may match them. */
function reservedPathsOf(options: NodeOptions, { secretFile }: Protection): string[] {
  const paths = [options.directory, secretFile, archiveOf(options)?.to, witnessOf(options)?.to];
  return paths.filter(file => file !== undefined);
}

/** Splits the options from the command, and fills in options from the environment. Throws UsageError. */
function parseCommandLine(args: string[]): {
  readonly values: RunValues;
  readonly command: readonly string[];
  readonly hasDefaultDirectory: boolean;
} {
  const end = args.includes('--') ? args.indexOf('--') : args.length;
  const { values, positionals } = parseArguments(args.slice(0, end), OPTIONS);
  const command = args.slice(end + 1);
  if (positionals.length > 0)
    throw new UsageError(`unexpected argument "${positionals[0]}": put -- before the command`);
  if (!command[0]) throw new UsageError('missing the command of the application, such as: -- npm start');
  if (Object.keys(values).some(name => name.startsWith('tls-'))) {
    throw new UsageError('run does not support certificates: use --secret-file');
  }
  if (process.platform === 'win32') throw new UsageError('run requires process groups, which Windows does not have');
  const explicit = { address: values.address, directory: values.dir, join: values.join };
  const { address, directory, join } = readVariables(env => memberIdentityOf(explicit, env));
  const member = { address, dir: directory ?? DEFAULT_DIRECTORY, join: join && [...join] };
  return { values: withNodeVariables({ ...values, ...member }), command, hasDefaultDirectory: directory === undefined };
}

/** Returns the application's environment. Its children may change their working directory, so paths are absolute. */
function applicationEnvOf(
  { address, join, directory }: NodeOptions,
  { secret, secretFile }: Protection,
): NodeJS.ProcessEnv {
  return {
    ...process.env,
    DQLITE_SUPERVISED: '1',
    DQLITE_ADDRESS: address,
    DQLITE_JOIN: join?.join(),
    DQLITE_DIRECTORY: directory,
    DQLITE_SECRET: secret,
    DQLITE_SECRET_FILE: secretFile && path.resolve(secretFile),
  };
}

/** Resolves when the node is a member and has the data, or when `signal` aborts. Bootstraps the cluster if none exists. */
async function joinCluster(
  node: Node,
  { join }: NodeOptions,
  host: Host,
  logger: Logger,
  signal: AbortSignal,
): Promise<void> {
  if (join === undefined) return;
  // A deadline would close the node, whose vote the other members may need.
  const wait: StartupWait = {
    clock: host.clock,
    timeoutMs: Infinity,
    signal,
    report: (text, hint) => logger.warn({ hint }, text),
  };
  try {
    const isNew = await waitForCluster({
      ...wait,
      servers: join,
      connect: async acquireTimeoutMs => new LeaderAccess(host, join, false, undefined, { acquireTimeoutMs }),
      mayBootstrap: () => true,
      isReady: () => node.role !== undefined,
    });
    if (isNew) await recordVotingOnlyNodes(node, join, host, logger);
    await waitUntilJoined(() => runningNodeOf(node).state.joining, wait);
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}

/** Records which nodes of a new cluster run no application, so that the first import does not wait for them. Never rejects. */
async function recordVotingOnlyNodes(node: Node, join: readonly string[], host: Host, logger: Logger): Promise<void> {
  try {
    const voters = (await surveyCluster(host, join, undefined)).flatMap(({ address: listed, report }) =>
      report?.isStandalone === true ? { listed, address: report.address } : [],
    );
    // Record nothing if half or more of the nodes run `serve`: the operator may be switching them to `run` one by one.
    if (2 * voters.length >= join.length) return;
    await recordVotingOnly(database => node.connect(database), voters);
  } catch (error) {
    logger.warn({ reason: messageOf(error) }, 'cannot record the machines that only vote: leave them out of --join');
  }
}

/** Returns a getter for the leader's address. A spare receives no heartbeats, so it polls the other members. */
function leaderLookup(node: Node, host: Host): () => string | undefined {
  let lastKnownLeader: string | undefined;
  let nextMs = 0;
  const ask = async (): Promise<void> => {
    nextMs = Infinity;
    const { cluster } = new LeaderAccess(
      host,
      node.configuration.servers.map(({ address }) => address),
    );
    lastKnownLeader = (await cluster.leader({ timeoutMs: SPARE_LEADER_POLL_MS }).catch(() => undefined))?.address;
    nextMs = host.clock.monotonicMs() + SPARE_LEADER_POLL_MS;
  };
  return () => {
    if (node.role !== 'spare') return node.leader?.address;
    if (host.clock.monotonicMs() >= nextMs) void ask();
    return lastKnownLeader;
  };
}
