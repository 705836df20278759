/** Checks the certificates that a node presents. A start accepts any that matches its key, and only clients see the failure. */

import { checkServerCertificate, type BackgroundTasks, type Clock } from '../../base/host/index.ts';

/** `current` returns the certificate in use, in PEM format. `subject` names it in the finding. */
export function rehearseCertificate(
  tasks: BackgroundTasks,
  clock: Clock,
  subject: string,
  current: () => string | undefined,
): void {
  if (current() === undefined) return;
  const failure = `replace ${subject}, because new connections to this node fail`;
  tasks.repeat({ kind: 'certificate-unusable', severity: 'problem', failure }, () => {
    const certificate = current();
    if (certificate !== undefined) checkServerCertificate(certificate, clock.wallMs());
  });
}
