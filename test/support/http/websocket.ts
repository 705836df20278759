/** A Hrana WebSocket client that exposes each message. */

import assert from 'node:assert/strict';
import http from 'node:http';
import { WebSocket } from 'ws';
import type { Result } from './http.ts';
import type { Scope } from '../temporary.ts';
import { within } from '../wait.ts';

interface Message {
  readonly type: string;
  readonly request_id?: number;
  readonly response?: Result['response'] & { readonly entries?: unknown[]; readonly done?: boolean };
  readonly error?: Result['error'];
}

export class SocketClosed extends Error {}

export class HranaClient {
  readonly socket: WebSocket;
  readonly closed: Promise<number>;
  readonly #messages: Message[] = [];
  #wake: () => void = () => {};
  #last = 0;
  #closeCode: number | undefined = undefined;

  constructor(t: Scope, address: string, protocols: string[] = ['hrana2', 'hrana3'], database = 'app') {
    const agent = new http.Agent();
    const options = { agent, autoPong: true, maxPayload: 1e9, perMessageDeflate: false, handshakeTimeout: 10_000 };
    this.socket = new WebSocket(`ws://${address}/${database}`, protocols, options);
    this.socket.on('message', data => {
      this.#messages.push(JSON.parse(data.toString()) as Message);
      this.#wake();
    });
    this.socket.on('error', () => {});
    this.socket.on('close', code => {
      this.#closeCode = code;
      this.#wake();
    });
    this.closed = new Promise(resolve => this.socket.on('close', resolve));
    t.after(() => this.socket.terminate());
  }

  get isOpen(): boolean {
    return this.socket.readyState === this.socket.OPEN;
  }

  /** Sends messages in a single write, as soon as the connection is open. */
  async send(...messages: object[]): Promise<void> {
    if (this.socket.readyState === 0) {
      await Promise.race([new Promise<void>(resolve => this.socket.on('open', resolve)), this.closed]);
    }
    for (const message of messages) this.socket.send(JSON.stringify(message), { binary: false });
  }

  /** Rejects if the socket closes first. */
  async next(deadlineMs?: number): Promise<Message> {
    while (this.#messages.length === 0) {
      if (this.#closeCode !== undefined) throw new SocketClosed(`the socket closed with code ${this.#closeCode}`);
      await within(new Promise<void>(resolve => (this.#wake = resolve)), 'a message', deadlineMs);
    }
    return this.#messages.shift()!;
  }

  request(request: object): object {
    return { type: 'request', request_id: ++this.#last, request };
  }

  /** Returns the response to one request. No other request may be in flight. */
  async ask(request: object): Promise<Message> {
    await this.send(this.request(request));
    const answer = await this.next();
    assert.equal(answer.request_id, this.#last);
    return answer;
  }
}
