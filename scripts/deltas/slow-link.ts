/** A proxy on 127.0.0.1 that delays the bytes to a node, and limits their rate. Bytes from the node pass at once. */

import { once } from 'node:events';
import net from 'node:net';

export class SlowLink {
  delayMs: number = 0;
  bytesPerMs: number = Infinity;
  readonly #server: net.Server;
  /** When the link has transmitted all bytes that it has accepted. */
  #freeMs = 0;

  private constructor(port: number) {
    this.#server = net.createServer({ noDelay: true }, near => {
      this.#forward(near, net.connect({ host: '127.0.0.1', port, noDelay: true }));
    });
  }

  /** `address` must be on 127.0.0.1. */
  static async to(address: string): Promise<SlowLink> {
    const link = new SlowLink(Number(address.split(':')[1]));
    await once(link.#server.listen(0, '127.0.0.1'), 'listening');
    return link;
  }

  get address(): string {
    return `127.0.0.1:${(this.#server.address() as net.AddressInfo).port}`;
  }

  close(): void {
    this.#server.close();
  }

  #forward(near: net.Socket, far: net.Socket): void {
    const waiting: Buffer[] = [];
    near.on('data', (bytes: Buffer) => {
      const nowMs = performance.now();
      this.#freeMs = Math.max(this.#freeMs, nowMs) + bytes.length / this.bytesPerMs;
      waiting.push(bytes);
      // Timers with different delays can fire out of order, so each one writes the oldest bytes.
      setTimeout(() => far.write(waiting.shift()!), Math.round(this.#freeMs - nowMs + this.delayMs));
    });
    far.pipe(near);
    near.on('error', () => {}).on('close', () => far.destroy());
    far.on('error', () => {}).on('close', () => near.destroy());
  }
}
