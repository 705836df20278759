/** The entry point of a node's worker thread. It exchanges the messages in `messages.ts` with `remote-node.ts`. */

import {
  createLogger,
  StreamProxy,
  Rpc,
  type ByteStream,
  type Clock,
  type Dial,
  type Logger,
  type ThreadHost,
  type ThreadPort,
  type RpcMessage,
  type StreamMessage,
} from '../../base/host/index.ts';
import { packError, unpackError } from '../../base/lib/packed-error.ts';
import { useEntryPoint } from '../../base/lib/setting-names.ts';
import { LocalNode } from '../local-node.ts';
import type { NodeState, NodeIdAndAddresses } from '../running-node.ts';
import { METRIC_ORDER } from './messages.ts';
import type { LogLine, NodeThreadData, NodeMethods, ApplicationMethods } from './messages.ts';

/** The interval at which the application gets new metrics. */
const METRICS_INTERVAL_MS = 250;
/** The maximum backlog of log lines for the application. Further lines are dropped. */
const MAX_PENDING_LOG_LINES = 10_000;

interface PendingDial {
  readonly address: string;
  readonly resolve: (stream: ByteStream) => void;
  readonly reject: (error: unknown) => void;
}

/** Called when the worker thread starts. Returns the handler for messages from the application. */
export function main(port: ThreadPort, { clock }: ThreadHost): (message: unknown) => void {
  return new HostedNode(port, clock).receive;
}

class HostedNode {
  readonly #port: ThreadPort;
  readonly #clock: Clock;
  readonly #streams = new Map<number, StreamProxy>();
  readonly #applicationRpc: Rpc<ApplicationMethods>;
  readonly #dials = new Map<number, PendingDial>();
  /** The id of the last dialed stream. These ids are negative, so they cannot collide with those of accepted streams. */
  #lastStreamId = 0;
  #node: LocalNode | undefined = undefined;
  #removeReader: (() => void) | undefined = undefined;
  #lastSentState: NodeState | undefined = undefined;

  constructor(port: ThreadPort, clock: Clock) {
    this.#port = port;
    this.#clock = clock;
    this.#applicationRpc = new Rpc(port);
    this.#applicationRpc.serve(this.#methods);
  }

  readonly receive = (received: unknown): void => {
    const message = received as RpcMessage | StreamMessage;
    if ('stream' in message) this.#streams.get(message.stream)?.received(message);
    else this.#applicationRpc.receive(message);
  };

  readonly #methods: NodeMethods = {
    start: start => this.#start(start),
    close: () => this.#close(),
    handover: () => this.#node!.handover().finally(() => this.#sendState()),
    status: () => this.#node!.status().finally(() => this.#sendState()),
    reach: (index, timeoutMs) => this.#node!.reach(index, timeoutMs),
    readEvidence: () => this.#node!.readEvidence(),
    renew: protection => this.#node!.renew(protection),
    renewHttp: http => this.#node!.renewHttp(http),
    repeat: (id, task) => this.#node!.repeat(task, () => this.#applicationRpc.call('attempt', id)),
    share: (database, port) => this.#node!.share(database, port),
    accepted: (stream, peer, from) => this.#node!.accept(this.#createStreamProxy(stream, peer), new Uint8Array(), from),
    setHasReaders: hasReaders => {
      this.#removeReader?.();
      this.#removeReader = hasReaders ? this.#node!.addLocalReader() : undefined;
    },
    dialed: (stream, error) => {
      const { address, resolve, reject } = this.#dials.get(stream)!;
      this.#dials.delete(stream);
      if (error === undefined) resolve(this.#createStreamProxy(stream, address));
      else reject(unpackError(error));
    },
  };

  async #start({ options, has, shared }: NodeThreadData): Promise<NodeIdAndAddresses> {
    if (options.isEmbedded === true) useEntryPoint('embed');
    const node = await LocalNode.start({
      dedicatedThread: true,
      ...options,
      ...(has.logger ? { logger: this.#createLogger(shared.logLinesProcessed) } : {}),
      ...Object.fromEntries(
        has.keys.map(store => [
          store,
          { ...(options[store] as object), keys: () => this.#applicationRpc.call('keys', store) },
        ]),
      ),
      ...(has.dial ? { dial: this.#dial } : {}),
      onFailure: error => {
        this.#applicationRpc.send('failed', packError(error));
        void this.#close();
      },
    });
    this.#node = node;
    this.#publishMetrics(node, shared.metrics);
    void this.#sendEvents(node);
    return node.self;
  }

  async #close(): Promise<void> {
    try {
      await this.#node?.close();
      this.#sendState();
      this.#applicationRpc.send('stopped', undefined);
    } catch (error) {
      this.#applicationRpc.send('stopped', packError(error));
    }
  }

  async #sendEvents(node: LocalNode): Promise<void> {
    for await (const event of node.events()) {
      this.#sendState();
      this.#applicationRpc.send('emit', event);
    }
  }

  /** Sends metrics and state every `METRICS_INTERVAL_MS`, because some state changes cause no event. */
  #publishMetrics(node: LocalNode, sharedValues: Float64Array): void {
    const metrics = node.metrics();
    for (const [position, name] of METRIC_ORDER.entries()) sharedValues[position] = metrics[name];
    this.#sendState();
    this.#clock.setTimer(METRICS_INTERVAL_MS, () => this.#publishMetrics(node, sharedValues));
  }

  #sendState(): void {
    const { state } = this.#node!;
    const known = this.#lastSentState;
    const names = Object.keys(state) as (keyof NodeState)[];
    if (known !== undefined && names.every(name => known[name] === state[name])) return;
    this.#lastSentState = state;
    this.#applicationRpc.send('setState', state);
  }

  #createLogger(linesProcessed: Int32Array): Logger {
    let sent = 0;
    let lost = 0;
    const send = (level: LogLine['level'], fields: object, message: string): void => {
      const { error, ...others } = fields as { readonly error?: unknown };
      const isError = error instanceof Error;
      this.#applicationRpc.send('log', {
        level,
        message,
        fields: isError ? others : fields,
        error: isError ? packError(error) : undefined,
      });
      sent = (sent + 1) | 0;
    };
    const at =
      (level: LogLine['level']) =>
      (fields: object, message: string): void => {
        if (((sent - Atomics.load(linesProcessed, 0)) | 0) >= MAX_PENDING_LOG_LINES) {
          lost++;
          return;
        }
        if (lost > 0)
          send(
            'warn',
            { lines: lost },
            "log lines were dropped because the application's thread did not process them in time",
          );
        lost = 0;
        send(level, fields, message);
      };
    return createLogger(at);
  }

  readonly #dial: Dial = (address, signal) => {
    const stream = --this.#lastStreamId;
    signal.addEventListener('abort', () => this.#applicationRpc.send('abortDial', stream), { once: true });
    this.#applicationRpc.send('dial', stream, address);
    return new Promise((resolve, reject) => this.#dials.set(stream, { address, resolve, reject }));
  };

  #createStreamProxy(id: number, peer: string): StreamProxy {
    const stream = new StreamProxy(id, peer, this.#port, () => this.#streams.delete(id));
    this.#streams.set(id, stream);
    return stream;
  }
}
