/** Returns an application's stderr without the expected warning that its node logs while another one restarts slowly. */
export const withoutRestartWarnings = (stderr: string): string =>
  stderr.replaceAll(/^time=\S+ level=warn name=dqlite-node msg="a member is gone" .*\n/gm, '');
