/** Runs a command up to its confirmation prompt. */

import { Child, type Finished } from '../child.ts';
import { MAIN } from '../paths.ts';
import type { Scope } from '../temporary.ts';
import { until } from '../wait.ts';

const AS_TERMINAL = ['--import', 'data:text/javascript,process.stdin.isTTY=true'];

/** Resolves with the function that answers yes. */
export async function untilPrompt(scope: Scope, args: readonly string[]): Promise<() => Promise<Finished>> {
  const child = new Child(scope, process.execPath, [...AS_TERMINAL, MAIN, ...args]);
  await until(() => child.stdout.includes('Continue? [y/N]') || child.hasExited, 'the prompt', 60_000);
  if (child.hasExited) throw new Error(`${child.command} did not ask:\n${child.stdout}${child.stderr}`);
  return async () => {
    child.process.stdin.write('y\n');
    return { ...(await child.end(60_000)), stdout: child.stdout, stderr: child.stderr };
  };
}
