/** A page in headless Chromium, controlled through the DevTools protocol. */

import { spawn, spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Readable, Writable } from 'node:stream';
import { temporaryDirectory, type Scope } from '../temporary.ts';
import { until, within } from '../wait.ts';

const PROGRAM = 'chromium';

/** The reason to skip browser tests, or false if they can run. */
export const withoutBrowser: string | false =
  spawnSync(PROGRAM, ['--version']).status === 0 ? false : 'there is no Chromium';

interface Message {
  readonly id?: number;
  readonly method?: string;
  readonly params?: Record<string, unknown>;
  readonly result?: Record<string, unknown>;
  readonly error?: { readonly message: string };
}

export interface Screen {
  readonly width: number;
  readonly height: number;
  readonly isDark?: boolean;
}

export class Page {
  readonly #input: Writable;
  readonly #answers = new Map<number, (message: Message) => void>();
  #session: string | undefined = undefined;
  #lastId = 0;
  /** Exceptions and content security policy violations. */
  readonly complaints: string[] = [];

  private constructor(input: Writable, output: Readable) {
    this.#input = input;
    let rest = '';
    output.setEncoding('utf8').on('data', (text: string) => {
      const messages = (rest + text).split('\0');
      rest = messages.pop()!;
      for (const message of messages) this.#received(JSON.parse(message) as Message);
    });
  }

  /** Opens an empty page. The browser closes when the test ends. It uses the certificates in `home` without asking. */
  static async open(scope: Scope, home?: string): Promise<Page> {
    const profile = temporaryDirectory(scope);
    mkdirSync(path.join(profile, 'Default'));
    const exceptions = { auto_select_certificate: { 'https://127.0.0.1:*,*': { setting: { filters: [{}] } } } };
    writeFileSync(
      path.join(profile, 'Default/Preferences'),
      JSON.stringify({ profile: { content_settings: { exceptions } } }),
    );
    const args = ['--headless', '--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking'];
    args.push('--disable-component-update', '--disable-sync', '--remote-debugging-pipe', '--hide-scrollbars');
    args.push(`--user-data-dir=${profile}`);
    // Chromium does not start as root with its sandbox.
    if (process.getuid?.() === 0) args.push('--no-sandbox');
    const child = spawn(PROGRAM, args, {
      env: { ...process.env, ...(home && { HOME: home }) },
      stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'],
    });
    const exited = new Promise(resolve => child.once('exit', resolve));
    const page = new Page(child.stdio[3] as Writable, child.stdio[4] as Readable);
    scope.after(async () => {
      await page.send('Browser.close', {}, true).catch(() => {});
      await within(exited, 'Chromium has ended');
    });
    const { targetId } = await page.send('Target.createTarget', { url: 'about:blank' });
    const { sessionId } = await page.send('Target.attachToTarget', { targetId, flatten: true });
    page.#session = sessionId as string;
    for (const domain of ['Runtime', 'Log', 'Page']) await page.send(`${domain}.enable`);
    return page;
  }

  #received({ id, method, params, ...answer }: Message): void {
    if (id !== undefined) this.#answers.get(id)?.(answer);
    const { source } = (params?.['entry'] ?? {}) as { source?: string };
    // A request that the node has rejected is not a bug in the page.
    const isMistake = method === 'Log.entryAdded' && source !== 'network';
    if (method === 'Runtime.exceptionThrown' || isMistake) this.complaints.push(JSON.stringify(params));
  }

  async send(method: string, params: object = {}, toBrowser = false): Promise<Record<string, unknown>> {
    const id = ++this.#lastId;
    const answered = new Promise<Message>(resolve => this.#answers.set(id, resolve));
    const sessionId = toBrowser ? undefined : this.#session;
    this.#input.write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    const { result, error } = await within(answered, method);
    if (error !== undefined) throw new Error(`${method}: ${error.message}`);
    return result!;
  }

  async visit(url: string): Promise<void> {
    await this.send('Page.navigate', { url });
  }

  /** Resolves with the value of an expression in the page. */
  async evaluate<T>(expression: string): Promise<T> {
    const answer = await this.send('Runtime.evaluate', { expression, awaitPromise: true, returnByValue: true });
    if (answer['exceptionDetails'] !== undefined) throw new Error(JSON.stringify(answer['exceptionDetails']));
    return (answer['result'] as { value: T }).value;
  }

  /** Waits until an expression in the page is true. */
  async becomes(expression: string, what: string): Promise<void> {
    await until(() => this.evaluate<boolean>(expression), what);
  }

  /** Waits until the page shows matching text. */
  async shows(text: RegExp): Promise<void> {
    let seen = '';
    const isSeen = async (): Promise<boolean> => {
      seen = await this.evaluate<string>('document.body?.innerText ?? ""');
      return text.test(seen);
    };
    await until(isSeen, `the page shows ${text}`).catch((error: Error) => {
      throw new Error(`${error.message}, but:\n${seen}`);
    });
  }

  /** Presses a key, such as `Tab` or `Enter`. */
  async press(key: string, modifiers = 0): Promise<void> {
    const code = { Tab: 9, Enter: 13, Escape: 27 }[key] ?? 0;
    const text = key === 'Enter' ? '\r' : undefined;
    const event = { key, code: key, text, modifiers, windowsVirtualKeyCode: code };
    await this.send('Input.dispatchKeyEvent', { type: 'keyDown', ...event });
    await this.send('Input.dispatchKeyEvent', { type: 'keyUp', ...event });
  }

  async type(text: string): Promise<void> {
    await this.send('Input.insertText', { text });
  }

  async resize({ width, height, isDark = false }: Screen): Promise<void> {
    const metrics = { width, height, deviceScaleFactor: 1, mobile: width < 600 };
    await this.send('Emulation.setDeviceMetricsOverride', metrics);
    const features = [{ name: 'prefers-color-scheme', value: isDark ? 'dark' : 'light' }];
    await this.send('Emulation.setEmulatedMedia', { features });
  }

  /** Resolves with a PNG screenshot. */
  async picture(): Promise<Buffer> {
    const { data } = await this.send('Page.captureScreenshot', { format: 'png' });
    return Buffer.from(data as string, 'base64');
  }
}
