/** A node's entry point for HTTP. It loads the HTTP code only if `http` is set or a member forwards a request. */

import { lazyImport, warnOfLoopbackName, type Connection } from '../base/host/index.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';
import { setting } from '../base/lib/setting-names.ts';
import type { HttpListener, HttpNode, HttpService } from './http/index.ts';
import type { HttpOptions } from './http/options.ts';
import type { ProtocolHandler } from '../core/server/index.ts';

const loadHttp = lazyImport(() => import('./http/index.ts'));

export class HttpEndpoint {
  /** The certificate in use, in PEM format. Undefined without HTTPS. */
  certificate: string | undefined;
  readonly #node: HttpNode;
  readonly #options: HttpOptions | undefined;
  #service: HttpService | undefined = undefined;
  #listener: HttpListener | undefined = undefined;
  #isClosed = false;

  constructor(node: HttpNode, options: HttpOptions | undefined) {
    this.#node = node;
    this.#options = options;
    this.certificate = options?.cert;
  }

  /** Listens for clients if the option `http` is set. Resolves with the bound address. Rejects with DqliteError. */
  async listen(isInsecure: boolean): Promise<string | undefined> {
    if (this.#options === undefined) return undefined;
    const { HttpListener: Listener } = await loadHttp();
    try {
      this.#listener = new Listener(await this.#loadService(), this.#options, isInsecure);
    } catch (error) {
      throw certificateError(error);
    }
    const address = await this.#listener.listen(this.#options.address);
    warnOfLoopbackName(this.#node.logger, address, this.#listener.ipAddress, setting('http'));
    return address;
  }

  /** Takes over a connection on which another member forwards HTTP requests. */
  acceptForwarded(connection: Connection): ProtocolHandler {
    let handler: ProtocolHandler | undefined;
    let isClosed = false;
    const bufferedChunks: Uint8Array[] = [];
    this.#loadService().then(
      service => {
        handler = service.accept(connection);
        for (const bytes of bufferedChunks) handler.received(bytes);
        if (isClosed) handler.close();
      },
      (error: unknown) => {
        this.#node.logger.error({ error: messageOf(error) }, 'the HTTP module could not be loaded');
        connection.destroy();
      },
    );
    return {
      received: bytes => {
        if (handler === undefined) bufferedChunks.push(bytes);
        else handler.received(bytes);
      },
      drained: () => handler?.drained?.(),
      close: () => {
        isClosed = true;
        handler?.close();
      },
    };
  }

  /** Replaces the tokens and certificates. Throws DqliteError CONFIGURATION if they are invalid. */
  renew(options: HttpOptions): void {
    try {
      this.#listener?.renew(options);
      this.certificate = options.cert ?? this.certificate;
    } catch (error) {
      throw certificateError(error);
    }
  }

  /** Stops listening for clients and finishes their pending requests. Requests that members forward are still served. */
  async stopListening(): Promise<void> {
    const listener = this.#listener;
    this.#listener = undefined;
    await listener?.close();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.stopListening();
    this.#service?.close();
  }

  async #loadService(): Promise<HttpService> {
    const { HttpService: Service } = await loadHttp();
    if (this.#isClosed) throw new Error('the node is stopping');
    return (this.#service ??= new Service(this.#node, this.#options?.url));
  }
}

/** Checks the HTTP options before startup. Rejects with the same DqliteError as `HttpEndpoint.listen` would. */
export async function checkHttpStart(options: HttpOptions | undefined, isInsecure: boolean): Promise<void> {
  if (options === undefined) return;
  const { HttpListener: Listener } = await loadHttp();
  await Listener.check(options, isInsecure).catch((error: unknown) => {
    throw certificateError(error);
  });
}

/** Turns OpenSSL's error about a certificate or its key into a DqliteError. */
function certificateError(error: unknown): DqliteError {
  if (error instanceof DqliteError) return error;
  return new DqliteError('CONFIGURATION', `the HTTP certificate cannot be used: ${messageOf(error)}`);
}
