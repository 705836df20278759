/** Type declarations for the parts of `ws` that are used here. They avoid a dependency on `@types/ws`. */

declare module 'ws' {
  import type { EventEmitter } from 'node:events';
  import type { Agent, IncomingMessage } from 'node:http';
  import type { Duplex } from 'node:stream';

  export interface ClientOptions {
    readonly agent: Agent;
    readonly headers?: Readonly<Record<string, string>>;
    readonly autoPong: boolean;
    readonly maxPayload: number;
    readonly perMessageDeflate: boolean;
    readonly handshakeTimeout: number;
  }

  export class WebSocket extends EventEmitter {
    constructor(url: string, protocols: string[], options: ClientOptions);
    readonly protocol: string;
    readonly readyState: number;
    readonly OPEN: number;
    readonly bufferedAmount: number;
    readonly isPaused: boolean;
    on(event: 'message', listener: (data: Buffer, isBinary: boolean) => void): this;
    on(event: 'ping' | 'pong', listener: (data: Buffer) => void): this;
    on(event: 'close', listener: (code: number, reason: Buffer) => void): this;
    on(event: 'error', listener: (error: Error) => void): this;
    on(event: 'open', listener: () => void): this;
    send(data: string | Uint8Array, options: { binary: boolean }, sent?: (error?: Error | null) => void): void;
    ping(data?: Uint8Array): void;
    pong(data?: Uint8Array): void;
    pause(): void;
    resume(): void;
    close(code?: number, reason?: string): void;
    terminate(): void;
  }

  export interface ServerOptions {
    readonly noServer: true;
    readonly maxPayload: number;
    readonly perMessageDeflate: boolean;
    readonly closeTimeout: number;
    readonly handleProtocols: (offered: Set<string>) => string | false;
  }

  export class WebSocketServer {
    constructor(options: ServerOptions);
    handleUpgrade(
      request: IncomingMessage,
      socket: Duplex,
      head: Buffer,
      upgraded: (socket: WebSocket, request: IncomingMessage) => void,
    ): void;
  }
}
