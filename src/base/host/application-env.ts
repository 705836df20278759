/** The application's environment variables. Jest gives each test file a copy of `process`, which this package does not share. */

import type { Environment } from '../lib/environment.ts';

let sandbox: { readonly env: Environment } | undefined;

/** Selects the `process` to read from. The CommonJS entry points call it under Jest, and so does each new thread. */
export function useEnvOf(process: { readonly env: Environment }): void {
  sandbox = process;
}

export const applicationEnv = (): Environment => (sandbox ?? process).env;

/** Whether the package outlives the application's environment, as it does between the test files of a Jest worker. */
export const isEnvSandboxed = (): boolean => sandbox !== undefined;
