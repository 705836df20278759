/** A load generator that stays alive between its turns, so that its code stays warm. It exchanges lines of JSON. */

import { spawn, type ChildProcess, type SpawnOptions } from 'node:child_process';
import { createInterface } from 'node:readline';

export class LoadProcess<Request, Response> {
  readonly child: ChildProcess;
  readonly #name: string;
  readonly #lines: AsyncIterator<string>;

  constructor(name: string, args: readonly string[], options: SpawnOptions, program: string = process.execPath) {
    this.#name = name;
    this.child = spawn(program, args, { ...options, stdio: ['pipe', 'pipe', 'inherit'] });
    // `ask` reports a process that has exited.
    this.child.stdin!.on('error', () => {});
    this.#lines = createInterface(this.child.stdout!)[Symbol.asyncIterator]();
  }

  async ask(request: Request): Promise<Response> {
    this.child.stdin!.write(`${JSON.stringify(request)}\n`);
    const { value, done } = await this.#lines.next();
    if (done === true) throw new Error(`the load generator of "${this.#name}" failed: see its error above`);
    return JSON.parse(value) as Response;
  }

  async end(): Promise<void> {
    const { exitCode, signalCode, stdin } = this.child;
    if (exitCode !== null || signalCode !== null) return;
    const exited = new Promise(resolve => this.child.once('exit', resolve));
    stdin!.end();
    await exited;
  }
}

/** The load generator's side. Resolves when the benchmark closes standard input. */
export async function answerRequests<Request, Response>(
  answer: (request: Request) => Response | Promise<Response>,
): Promise<void> {
  for await (const line of createInterface(process.stdin)) {
    console.log(JSON.stringify(await answer(JSON.parse(line) as Request)));
  }
}
