/**
 * The program of a node's own thread. It runs the node, and exchanges messages with `remote-node.ts` in the
 * application's thread (`thread-messages.ts`).
 */

import {
  BorrowedStream,
  RemoteKeys,
  type ByteStream,
  type Clock,
  type Dial,
  type Logger,
  type ThreadHost,
  type ThreadPort,
} from '../../base/host/index.ts';
import { packError, unpackError } from '../../base/lib/packed-error.ts';
import { LocalNode } from '../local-node.ts';
import type { NodeState } from '../running-node.ts';
import { answer } from './answer.ts';
import { METRICS, type LogLine, type Start, type ToApplication, type ToNode } from './messages.ts';

/** The interval at which the application gets new metrics. */
const REFRESH_MS = 250;
/** If the application has not processed this many log lines, further ones are dropped. */
const MAX_LINES = 10_000;

interface Dialling {
  readonly address: string;
  readonly resolve: (stream: ByteStream) => void;
  readonly reject: (error: unknown) => void;
}

/** Called by the host of the thread. */
export function main(port: ThreadPort, { clock }: ThreadHost): (message: unknown) => void {
  const thread = new HostedNode(port, clock);
  return message => thread.received(message as ToNode);
}

class HostedNode {
  readonly #port: ThreadPort;
  readonly #clock: Clock;
  readonly #streams = new Map<number, BorrowedStream>();
  readonly #keys = {
    archive: new RemoteKeys(message => this.#post({ ...message, store: 'archive' })),
    witness: new RemoteKeys(message => this.#post({ ...message, store: 'witness' })),
  };
  readonly #dialling = new Map<number, Dialling>();
  /** The numbers of streams that this thread has asked for are negative. */
  #lastStream = 0;
  #node: LocalNode | undefined = undefined;
  #removeReader: (() => void) | undefined = undefined;
  #state: NodeState | undefined = undefined;

  constructor(port: ThreadPort, clock: Clock) {
    this.#port = port;
    this.#clock = clock;
  }

  received(message: ToNode): void {
    switch (message.kind) {
      case 'start':
        void this.#start(message);
        return;
      case 'call':
        void this.#call(message);
        return;
      case 'readers':
        this.#removeReader?.();
        this.#removeReader = message.exist ? this.#node!.addReader() : undefined;
        return;
      case 'renew':
        answer(message.answer, () => this.#node!.renew(message.protection));
        return;
      case 'renewHttp':
        answer(message.answer, () => this.#node!.renewHttp(message.http));
        return;
      case 'close':
        void this.#close();
        return;
      case 'accepted':
        this.#node!.accept(this.#borrow(message.stream, message.peer), new Uint8Array(), message.from);
        return;
      case 'share':
        this.#node!.share(message.database, message.port);
        return;
      case 'keys':
        this.#keys[message.store].answered(message);
        return;
      case 'dialled': {
        const { stream, error } = message;
        const dialling = this.#dialling.get(stream)!;
        this.#dialling.delete(stream);
        if (error === undefined) dialling.resolve(this.#borrow(stream, dialling.address));
        else dialling.reject(unpackError(error));
        return;
      }
      default:
        this.#streams.get(message.stream)?.received(message);
    }
  }

  async #start({ options, has, shared }: Start): Promise<void> {
    try {
      const node = await LocalNode.start({
        dedicatedThread: true,
        ...options,
        ...(has.logger ? { logger: this.#logger(shared.linesTaken) } : {}),
        ...Object.fromEntries(
          has.keys.map(store => [store, { ...(options[store] as object), keys: this.#keys[store].source }]),
        ),
        ...(has.dial ? { dial: this.#dial } : {}),
        onFailure: error => {
          this.#post({ kind: 'failed', error: packError(error) });
          void this.#close();
        },
      });
      this.#node = node;
      this.#refresh(node, shared.metrics);
      this.#post({ kind: 'started', self: node.self });
      void this.#tellEvents(node);
    } catch (error) {
      this.#post({ kind: 'ended', error: packError(error) });
    }
  }

  async #call({ call, method, values }: Extract<ToNode, { kind: 'call' }>): Promise<void> {
    try {
      const value = await this.#node![method](...(values as [number, number]));
      if (method !== 'reach') this.#tellState();
      this.#post({ kind: 'returned', call, value });
    } catch (error) {
      this.#post({ kind: 'threw', call, error: packError(error) });
    }
  }

  async #close(): Promise<void> {
    try {
      await this.#node?.close();
      this.#tellState();
      this.#post({ kind: 'ended', error: undefined });
    } catch (error) {
      this.#post({ kind: 'ended', error: packError(error) });
    }
  }

  async #tellEvents(node: LocalNode): Promise<void> {
    for await (const event of node.events()) {
      this.#tellState();
      this.#post({ kind: 'event', event });
    }
  }

  /** Sends metrics and state, and repeats this every `REFRESH_MS`, because some changes cause no event. */
  #refresh(node: LocalNode, figures: Float64Array): void {
    const metrics = node.metrics();
    for (const [position, name] of METRICS.entries()) figures[position] = metrics[name];
    this.#tellState();
    this.#clock.setTimer(REFRESH_MS, () => this.#refresh(node, figures));
  }

  #tellState(): void {
    const { state } = this.#node!;
    const known = this.#state;
    const names = Object.keys(state) as (keyof NodeState)[];
    if (known !== undefined && names.every(name => known[name] === state[name])) return;
    this.#state = state;
    this.#post({ kind: 'state', state });
  }

  #logger(linesTaken: Int32Array): Logger {
    let sent = 0;
    let lost = 0;
    const send = (level: LogLine['level'], fields: object, message: string): void => {
      const { error, ...others } = fields as { readonly error?: unknown };
      const isError = error instanceof Error;
      this.#post({
        ...{ kind: 'log', level, message },
        fields: isError ? others : fields,
        error: isError ? packError(error) : undefined,
      });
      sent = (sent + 1) | 0;
    };
    const at =
      (level: LogLine['level']) =>
      (fields: object, message: string): void => {
        if (((sent - Atomics.load(linesTaken, 0)) | 0) >= MAX_LINES) {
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
    return { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error'), fatal: at('fatal') };
  }

  readonly #dial: Dial = (address, signal) => {
    const stream = --this.#lastStream;
    signal.addEventListener('abort', () => this.#post({ kind: 'hangUp', stream }), { once: true });
    this.#post({ kind: 'dial', stream, address });
    return new Promise((resolve, reject) => this.#dialling.set(stream, { address, resolve, reject }));
  };

  #borrow(id: number, peer: string): BorrowedStream {
    const stream = new BorrowedStream(id, peer, this.#port, () => this.#streams.delete(id));
    this.#streams.set(id, stream);
    return stream;
  }

  #post(message: ToApplication): void {
    this.#port.post(message);
  }
}
