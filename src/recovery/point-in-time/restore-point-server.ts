/**
 * Serves the databases of a restore point to in-process clients, without a port. Queries run on another thread
 * (`query-program.ts`), which starts with the first connection. This thread fetches the pages that they need.
 */

import { ArchivePageCache, type PageReader } from '../archive/index.ts';
import { ChannelNet, StreamForwarder, streamPair, withNet } from '../../base/host/index.ts';
import type { ByteStream, Host, Thread, ThreadPort, Timer } from '../../base/host/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import type { PageSource } from '../../core/sqlite/index.ts';
import { servePages } from './page-channel.ts';
import { PLACEHOLDER_ADDRESS, QueryEngine, type QuerySetup } from './query-engine.ts';
import type { FromQueryThread, ToQueryThread } from './query-program.ts';

const PROGRAM = { module: new URL('./query-program.js', import.meta.url).href };
const MAX_TIMER_DELAY_MS = 2 ** 31 - 1;

interface QueryBackend {
  accept(stream: ByteStream): void;
  close(): Promise<void>;
}

/** Connects without a timeout. The first connection waits for the thread to start, which is slow on a busy machine. */
class NoTimeoutNet extends ChannelNet {
  override connect(address: string): ReturnType<ChannelNet['connect']> {
    return super.connect(address, MAX_TIMER_DELAY_MS);
  }
}

export class RestorePointServer {
  /** Clients connect to this server by using `host` and `servers`. */
  readonly host: Host;
  readonly servers: readonly string[] = [PLACEHOLDER_ADDRESS];
  readonly #setup: QuerySetup;
  readonly #directory: string;
  readonly #cache: ArchivePageCache;
  #backend: Promise<QueryBackend> | undefined = undefined;
  #isClosed = false;

  /** Large sorts use temporary files in `directory`. */
  constructor(host: Host, pages: PageReader, point: Omit<QuerySetup, 'keys'>, directory: string) {
    this.#setup = { ...point, keys: pages.keys };
    this.#directory = directory;
    this.#cache = new ArchivePageCache(pages);
    this.host = withNet(host, new NoTimeoutNet(() => this.#dial(), host.clock));
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cache.close();
    await (await this.#backend?.catch(() => undefined))?.close();
  }

  async #dial(): Promise<ByteStream> {
    const backend = this.#isClosed ? undefined : await (this.#backend ??= this.#start());
    if (backend === undefined || this.#isClosed) throw new DqliteError('CLOSED', 'the restore point is closed');
    const [ours, theirs] = streamPair();
    backend.accept(theirs);
    return ours;
  }

  #start(): Promise<QueryBackend> {
    const forget = (): void => void (this.#backend = undefined);
    try {
      return new QueryThread(this.host, this.#cache, this.#setup, this.#directory, forget).ready;
    } catch (error) {
      // Fall back to this thread if the process is not allowed to start threads, or its bundle omits the thread's file.
      if (!(error instanceof DqliteError)) throw error;
      const started = this.#startInThisThread();
      started.catch(forget);
      return started;
    }
  }

  /** Runs the queries on the calling thread. It cannot block while pages are fetched, so all pages are fetched up front. */
  async #startInThisThread(): Promise<QueryBackend> {
    const [cache, { keys }] = [this.#cache, this.#setup];
    const sizes = await cache.open(keys);
    for (const key of keys) await cache.fetchDatabase(key);
    const image = new Uint8Array(PAGE_SIZE);
    const sourceOf = (number: number): PageSource | undefined => {
      const page = (page: number): Uint8Array => {
        cache.read(keys[number - 1]!, page, image);
        return image;
      };
      return number === 0 ? undefined : { pageCount: () => sizes[number - 1]!, page };
    };
    return QueryEngine.start(this.host, this.#setup, sourceOf);
  }
}

class QueryThread implements QueryBackend {
  readonly ready: Promise<QueryBackend>;
  readonly #host: Host;
  readonly #thread: Thread;
  readonly #ended: Promise<void>;
  readonly #streams = new Map<number, StreamForwarder>();
  #lastStreamId = 0;
  /** The number of stream messages sent to the thread. `#isIdle` is true once the thread has processed all of them. */
  #sentMessages = 0;
  #isIdle = true;
  /** A timer that keeps the process alive while a request runs or the thread starts or stops, but not while clients are idle. */
  #keepAlive: Timer | undefined = undefined;
  #state: 'starting' | 'running' | 'stopping' | 'ended' = 'starting';

  /** Throws DqliteError if the thread cannot be started. */
  constructor(host: Host, cache: ArchivePageCache, setup: QuerySetup, directory: string, onEnded: () => void) {
    let started: (backend: QueryBackend) => void, failed: (error: Error) => void, ended: () => void;
    this.#host = host;
    this.ready = new Promise((resolve, reject) => ([started, failed] = [resolve, reject]));
    this.#ended = new Promise(resolve => (ended = resolve));
    this.#thread = host.threads.start(PROGRAM, {
      received: received => {
        const message = received as FromQueryThread;
        if (message.kind === 'pages') void servePages(cache, setup.keys[message.database - 1]!, message);
        else if (message.kind === 'idle') this.#setIdle(message.messages === this.#sentMessages);
        else if (message.kind !== 'ready') this.#streams.get(message.stream)?.received(message);
        else {
          this.#setState('running');
          started(this);
        }
      },
      ended: error => {
        for (const stream of this.#streams.values()) stream.destroy();
        this.#setState('ended');
        const cause = error === undefined ? 'it was stopped' : messageOf(error);
        failed(new DqliteError('CLOSED', `the worker thread for historical queries exited: ${cause}`));
        onEnded();
        ended();
      },
    });
    this.#thread.post({ kind: 'begin', setup, directory } satisfies ToQueryThread);
    this.#setState('starting');
  }

  accept(stream: ByteStream): void {
    const id = ++this.#lastStreamId;
    this.#countingPort.post({ kind: 'connect', stream: id } satisfies ToQueryThread);
    this.#streams.set(id, new StreamForwarder(id, stream, this.#countingPort, () => this.#streams.delete(id)));
  }

  readonly #countingPort: ThreadPort = {
    post: (...message) => {
      this.#sentMessages++;
      this.#setIdle(false);
      this.#thread.post(...message);
    },
  };

  #setIdle(isIdle: boolean): void {
    if (isIdle === this.#isIdle) return;
    this.#isIdle = isIdle;
    this.#updateKeepAlive();
  }

  close(): Promise<void> {
    if (this.#state !== 'ended') this.#setState('stopping');
    this.#thread.stop();
    return this.#ended;
  }

  #setState(state: 'starting' | 'running' | 'stopping' | 'ended'): void {
    this.#state = state;
    this.#updateKeepAlive();
  }

  #updateKeepAlive(): void {
    const isNeeded = this.#state === 'running' ? !this.#isIdle : this.#state !== 'ended';
    this.#keepAlive?.cancel();
    this.#keepAlive = isNeeded
      ? this.#host.clock.setTimer(MAX_TIMER_DELAY_MS, () => this.#updateKeepAlive(), true)
      : undefined;
  }
}
